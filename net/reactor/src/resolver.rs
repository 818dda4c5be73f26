//! Looks up host names. `getaddrinfo` blocks, so each lookup has a thread, and a name whose server does not
//! respond delays neither the core nor another name.

use std::net::ToSocketAddrs;
use std::rc::Rc;
use std::time::Duration;

use highwater_port::Service;

use crate::core_state::Core;

/// Further lookups of one core fail at once.
const LOOKUPS_MAX: usize = 32;
/// Further addresses of one name are ignored.
const ADDRESSES_MAX: usize = 8;
const POLL: Duration = Duration::from_millis(5);

pub(crate) fn start<S: Service>(core: &Rc<Core<S>>, name: String) {
    let (core, asked) = (Rc::clone(core), name.clone());
    let spare = core.config.cpus.spare.clone();
    let look_up = move || {
        // If this fails, the lookup shares the CPU of its core.
        let _ = crate::run_on(&spare);
        Vec::from_iter(
            asked
                .to_socket_addrs()
                .into_iter()
                .flatten()
                .take(ADDRESSES_MAX),
        )
    };
    monoio::spawn(async move {
        let (under_way, mut addresses) = (&core.lookups_under_way, Vec::new());
        if under_way.get() < LOOKUPS_MAX
            && let Ok(thread) = std::thread::Builder::new()
                .name("hw-resolver".into())
                .spawn(look_up)
        {
            under_way.set(under_way.get() + 1);
            while !thread.is_finished() {
                monoio::time::sleep(POLL).await;
            }
            under_way.set(under_way.get() - 1);
            addresses = thread.join().unwrap_or_default();
        }
        if !core.stopped.get() {
            core.step(|service, now, out| service.on_resolved(now, &name, &addresses, out));
        }
    });
}
