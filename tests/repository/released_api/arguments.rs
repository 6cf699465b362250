//! Checks that calls to the released Rust API which rely on coercion or type inference still
//! compile. `caller.rs.in`, which uses the whole API, passes each argument in its exact type, so it
//! does not notice if a parameter becomes generic.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use truemirror::cli::init::{InitArgs, InitFlags, init, init_with};
use truemirror::config::Security;
use truemirror::domain::partition::Reading;
use truemirror::domain::shard::Shard;
use truemirror::domain::state_log::StateRecord;
use truemirror::kafka::dial::Secured;

#[test]
fn secured_accepts_security_settings_through_any_pointer_type() {
    const LIMIT: Duration = Duration::from_secs(1);
    let mut security = Security::parse("f", "protocol = 'SSL'").unwrap();
    let shared = Arc::new(security.clone());
    let boxed = Box::new(security.clone());
    let locked = Mutex::new(security.clone());
    let guard = locked.lock().unwrap();

    let all_secured = [
        Secured::for_command(&shared, "source", LIMIT),
        Secured::for_command(&boxed, "source", LIMIT),
        Secured::for_command(&guard, "source", LIMIT),
        Secured::for_command(&&security, "source", LIMIT),
        Secured::for_command(&&shared, "source", LIMIT),
        Secured::for_command(&&mut security, "source", LIMIT),
        Secured::new(&shared, "source", LIMIT, Arc::new(|_| {})),
    ];
    for secured in all_secured {
        assert!(format!("{secured:?}").contains("TlsClient"));
    }
}

#[expect(dead_code, reason = "the calls only have to compile")]
fn the_type_of_an_argument_is_inferred(
    reading: &mut Reading,
    shard: &mut Shard,
    record: impl Into<StateRecord>,
) {
    reading.block("corrupt", "damaged".into());
    shard.apply(0, record.into());
}

/// `caller.rs.in` only awaits these futures. A caller may also spawn them.
const _: fn(&InitArgs, &InitFlags) = |args, flags| {
    fn is_send(_: impl Send) {}

    is_send(init(args));
    is_send(init_with(args, flags));
};
