//! The way to a failover beside a healthy source, for the tests of what such a failover does. It is
//! refused unless a switch has just been aborted.

/// If `errors` refuse a failover, the words of a switch that is aborted before it changes anything.
pub(crate) fn switch_to_abort(failover: &str, errors: &str) -> Option<String> {
    if !errors.contains("A failover is allowed after an aborted switch") {
        return None;
    }

    let mut switch = "switch --yes --timeout 1ms".to_owned();
    let mut words = failover.split(' ');
    while let Some(word) = words.next() {
        match word {
            "--all" => switch += " --all",
            "--to" | "--topics" | "--mirror" | "--server" | "--command-config" => {
                switch += &format!(" {word} {}", words.next().unwrap());
            }
            _ => {}
        }
    }
    Some(switch)
}
