//! The include and exclude patterns of `mirror.topics`, stored in the state topic so that the site
//! that runs the reverse mirror can see which topics this mirror selects.

use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SelectionNote {
    pub include: Vec<Arc<str>>,
    pub exclude: Vec<Arc<str>>,
}
