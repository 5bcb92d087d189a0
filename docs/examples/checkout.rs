use std::collections::BTreeSet;

use fencelock::blocking::Client;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cart = ["item-7", "item-2", "item-7"];
    let mut data = redis::Client::open(std::env::var("REDIS_URL")?)?.get_connection()?;
    let client = Client::connect_env()?;
    let locks = BTreeSet::from(cart).into_iter().map(|item| client.lock(item));
    let leases = client.lock_all(locks).acquire()?;
    leases.on_lost(|item, reason| eprintln!("lost {item}: {reason:?}"));
    let sales = cart.map(|item| redis::Cmd::decr(format!("stock:{item}"), 1));
    leases.fenced().run(&mut data, &sales)?;
    Ok(leases.release()?)
}
