//! The functions that the host calls. `README.md` documents each.
#![expect(unsafe_code, reason = "names that are not mangled count as unsafe")]

use fencelock::portable::{self, Group, Handshake, SetEnd};
use fencelock::{Credentials, TokenAction, fenced};
use serde_json::{Value, json};

use crate::fenced::Holder;
use crate::input::{Input, millis, text};
use crate::instance::{
    Instance, describe, to_response, with, with_client, with_group, with_hosted, with_lock,
};
use crate::log;
use crate::records::{Outcome, Record, kind};
use crate::time::{moment, ms};

/// The version of the interface. It increases with each change that hosts must adapt to.
const VERSION: i32 = 7;

macro_rules! export {
    ($(fn $name:ident($($arg:ident: $type:ty),*) $(-> $out:ty)? $body:block)*) => {$(
        #[unsafe(no_mangle)]
        extern "C" fn $name($($arg: $type),*) $(-> $out)? $body
    )*};
}

/// Returns a record with the result's text, or with its error.
fn respond_with_text(result: Option<fencelock::Result<String>>) -> *const Record {
    let result = result.unwrap_or_else(|| Err(portable::closed()));
    with(|instance| instance.respond(result.map(|text| (kind::TOLD, text))))
}

/// Converts a time limit in ms; infinity means no limit.
fn limit(time: f64) -> Option<std::time::Duration> {
    time.is_finite().then(|| millis(time.max(0.0)))
}

export! {
    fn version() -> i32 { VERSION }
    fn time(clock: f64, wall: f64) -> f64 { with(|instance| instance.clocks.now(clock, wall)) }
    fn buffer(length: usize) -> *const u8 { with(|instance| instance.buffer(length)) }
    fn take_records() -> *const Outcome { with(Instance::take_records) }
    fn log(rank: u32) { log::forward(rank); }
    fn measure(is_on: i32) { with(|instance| instance.measure(is_on != 0)); }
    fn measurements() -> *const Record { with(Instance::measurements) }
    fn instruments() -> *const Record {
        with(|instance| instance.respond(Ok((kind::TOLD, portable::instruments_as_json()))))
    }
    fn failure() -> *const Record { with(|instance| instance.failure()) }

    fn client(length: usize, now: f64) -> *const Record { with(|instance| instance.create_client(length, now)) }
    fn select(client: u32) { with(|instance| instance.select(client)); }
    fn forget_client(client: u32) { with(|instance| instance.forget(client)); }
    fn lock_with(count: usize, length: usize) -> u32 { describe(|hosted, buffer| hosted.lock_with(count, &buffer[..length])) }
    fn several(lock: u32, count: usize) -> u32 { describe(|hosted, buffer| hosted.several(lock, &buffer[..count * 4])) }
    fn forget_lock(lock: u32) { with_hosted(|hosted, _| drop(hosted.locks.remove(&lock))); }

    fn place(lock: u32) -> *const Record {
        let identity = with_lock(lock, |client, lock| client.identify(lock));
        with(|instance| instance.respond(Ok((kind::TOLD, identity))))
    }
    fn group(count: usize, length: usize, wait: f64, now: f64) -> u32 {
        describe(|hosted, buffer| {
            let mut input = Input::new(&buffer[..length], count);
            let identities: Vec<_> = (0..count).filter_map(|at| input.text(at)).collect();
            Ok(hosted.add_group(Group::new(&identities, limit(wait), moment(now))?))
        })
    }
    fn group_step(group: u32, are_held: i32, now: f64) -> *const Record {
        let now = moment(now);
        let step = with_group(group, |group| Some((group.step(are_held != 0, now), group.wait(now))));
        let Some((step, wait)) = step else { unreachable!("the host has forgotten this group") };
        with(|instance| match step {
            Ok(step) => instance.respond_with_record(Record::step(step, wait)),
            Err(error) => instance.respond(Err(error)),
        })
    }
    fn group_accept(group: u32, are_held: i32, now: f64) -> i32 {
        with_group(group, |group| group.accept(are_held != 0, moment(now)).into())
    }
    fn forget_group(group: u32) { with_hosted(|hosted, _| hosted.groups.retain(|(number, _)| *number != group)); }

    fn connect(call: u32, now: f64) { with_client(|client, _| client.connect(call, moment(now))); }
    fn acquire(lock: u32, call: u32, wait: f64, now: f64) {
        with_lock(lock, |client, lock| client.acquire(call, lock, limit(wait), moment(now)));
    }
    fn try_acquire(lock: u32, call: u32, within: f64, now: f64) {
        with_lock(lock, |client, lock| client.try_acquire(call, lock, limit(within), moment(now)));
    }
    fn take_lingering(lock: u32, now: f64) -> u32 {
        with_lock(lock, |client, lock| client.take_lingering(lock, moment(now)).unwrap_or(0))
    }
    fn accept(lease: u32, now: f64) -> i32 { with_client(|client, _| client.accept(lease, moment(now)).into()) }
    fn resume(lease: u32, call: u32, now: f64) { with_client(|client, _| client.resume(lease, call, moment(now))); }
    fn give_up(call: u32, now: f64) { with_client(|client, _| client.give_up(call, moment(now))); }
    fn release(lease: u32, call: u32, within: f64, now: f64) {
        with_client(|client, _| client.release(lease, call, limit(within), moment(now)));
    }
    fn hand_on(lease: u32, now: f64) -> i32 {
        with_client(|client, _| client.hand_on(lease, moment(now)).into())
    }
    fn leave(lease: u32, now: f64) -> i32 {
        with_client(|client, _| client.leave(lease, moment(now)).into())
    }
    fn mark_done(lease: u32, call: u32, now: f64) {
        with_client(|client, _| client.mark_done(lease, call, moment(now)));
    }
    fn renew(lease: u32, call: u32, now: f64) { with_client(|client, _| client.renew(lease, call, moment(now))); }
    fn discard(lease: u32, now: f64) { with_client(|client, _| client.discard(lease, moment(now))); }
    fn forget(lease: u32, now: f64) { with_client(|client, _| client.forget(lease, moment(now))); }
    fn form_set(count: usize, now: f64) -> u32 {
        with_client(|client, buffer| {
            let leases = buffer[..count * 4].as_chunks().0.iter().map(|bytes| u32::from_le_bytes(*bytes));
            client.form_set(leases, moment(now))
        })
    }
    fn forget_set(set: u32) { with_client(|client, _| client.forget_set(set)); }
    fn check_set(set: u32, now: f64) -> *const Record {
        let checked = with_client(|client, _| Some(client.check_set(set, moment(now))));
        with(|instance| instance.respond(to_response(checked.unwrap_or_else(|| Err(portable::closed())))))
    }
    fn set_remaining(set: u32, now: f64) -> f64 {
        with_client(|client, _| client.set_remaining(set, moment(now)).as_secs_f64() * 1e3)
    }
    fn set_losses(set: u32, now: f64) -> *const Record {
        let losses = with_client(|client, _| client.set_losses(set, moment(now)));
        let pairs = losses.iter().map(|&(index, reason)| json!([index, reason as u32]));
        respond_with_text(Some(Ok(pairs.collect::<Value>().to_string())))
    }
    fn release_set(set: u32, call: u32, end: u32, within: f64, now: f64) {
        let end = match end { 0 => SetEnd::Release, 1 => SetEnd::Leave, _ => SetEnd::Drop };
        with_client(|client, _| client.release_set(set, call, end, limit(within), moment(now)));
    }
    fn inspect(call: u32, length: usize, now: f64) {
        with_client(|client, buffer| client.inspect(call, &text(&buffer[..length]), moment(now)));
    }
    fn list(call: u32, length: usize, limit: usize, now: f64) {
        with_client(|client, buffer| client.list(call, &text(&buffer[..length]), limit, moment(now)));
    }
    fn watch(call: u32, name: usize, known: i32, now: f64) {
        with_client(|client, buffer| {
            let known = usize::try_from(known).ok().map(|length| text(&buffer[name..][..length]));
            client.watch(call, &text(&buffer[..name]), known.as_deref(), moment(now));
        });
    }
    fn detach(lease: u32, call: u32, keep: f64, now: f64) -> *const Record {
        let keep = (!keep.is_nan()).then(|| millis(keep));
        respond_with_text(with_client(|client, _| Some(client.detach(lease, call, keep, moment(now)))))
    }
    fn detached_name(length: usize) -> *const Record {
        respond_with_text(Some(with(|instance| fencelock::detached_name(&text(&instance.input()[..length])))))
    }
    fn credentials(call: u32, user: i32, length: usize, now: f64) {
        with_client(|client, buffer| {
            let result = match usize::try_from(user) {
                Ok(user) => Ok(Credentials::new(text(&buffer[..user]), text(&buffer[user..][..length]))),
                Err(_) => Err(text(&buffer[..length])),
            };
            client.credentials(call, result, moment(now));
        });
    }
    fn fenced_source() -> *const Record { respond_with_text(Some(Ok([fenced::sha1(), fenced::SOURCE].concat()))) }
    fn fenced_name(lease: u32, has_mark: i32, now: f64) -> *const Record {
        respond_with_text(with_client(|client, _| Some(client.fenced_name(lease, has_mark != 0, moment(now)))))
    }
    fn fenced_call(count: usize, length: usize) -> *const Record { with(|instance| instance.fenced_call(Holder::Lease, count, length)) }
    fn fenced_status(status: i32, name: usize, failure: usize) -> *const Record {
        with(|instance| {
            let (name, failure) = instance.input()[..name + failure].split_at(name);
            let checked = fenced::check_status(&text(name), status.into(), &text(failure));
            instance.respond(to_response(checked))
        })
    }
    fn fenced_locks(set: u32, now: f64) -> *const Record {
        respond_with_text(with_client(|client, _| Some(client.fenced_locks(set, moment(now)))))
    }
    fn fenced_set_call(count: usize, length: usize) -> *const Record { with(|instance| instance.fenced_call(Holder::Set, count, length)) }
    fn fenced_set_status(set: u32, status: i32, length: usize, now: f64) -> *const Record {
        let checked = with_client(|client, buffer| {
            Some(client.fenced_set_status(set, status.into(), &text(&buffer[..length]), moment(now)))
        });
        with(|instance| instance.respond(to_response(checked.unwrap_or_else(|| Err(portable::closed())))))
    }
    fn confirm(lease: u32, now: f64) { with_client(|client, _| client.confirm(lease, moment(now))); }
    fn force_release(call: u32, length: usize, now: f64) {
        with_client(|client, buffer| client.force_release(call, &text(&buffer[..length]), moment(now)));
    }
    fn token_action(call: u32, name: usize, token: usize, action: u32, time: f64, outage: f64, now: f64) {
        with_client(|client, buffer| {
            let (name, token) = buffer[..name + token].split_at(name);
            let (action, outage) = (TokenAction::from_number(action, time), (!outage.is_nan()).then(|| millis(outage)));
            client.token_action(call, (&text(name), token), action, outage, moment(now));
        });
    }
    fn token_set_action(call: u32, count: usize, length: usize, action: u32, time: f64, outage: f64, now: f64) {
        with_client(|client, buffer| {
            let mut input = Input::new(&buffer[..length], 2 * count);
            let read = |at| (input.text(2 * at).unwrap_or_default(), input.bytes(2 * at + 1).unwrap_or_default());
            let given: Vec<_> = (0..count).map(read).collect();
            let locks: Vec<_> = given.iter().map(|(name, token)| (&**name, *token)).collect();
            let outage = (!outage.is_nan()).then(|| millis(outage));
            client.token_set_action(call, &locks, TokenAction::from_number(action, time), outage, moment(now));
        });
    }
    fn close(call: u32, grace: f64, now: f64) {
        with_client(|client, _| client.close(call, millis(grace), moment(now)));
    }
    fn close_at_exit(call: u32, now: f64) { with_client(|client, _| client.close_at_exit(call, moment(now))); }

    fn connected(connection: u32, now: f64) { with_client(|client, _| client.connected(connection, moment(now))); }
    fn tls_started(connection: u32, certificate: usize, alpn: usize, sent: i32, now: f64) {
        with_client(|client, buffer| {
            let (certificate, alpn) = buffer[..certificate + alpn].split_at(certificate);
            let known = |bytes: &[u8]| (!bytes.is_empty()).then(|| bytes.to_vec());
            let has_sent_certificate = (sent >= 0).then_some(sent > 0);
            let handshake = Handshake { certificate: known(certificate), has_sent_certificate, alpn: known(alpn) };
            client.tls_started(connection, handshake, moment(now));
        });
    }
    fn received(connection: u32, length: usize, now: f64) {
        with_client(|client, buffer| client.received(connection, &buffer[..length], moment(now)));
    }
    fn broken(connection: u32, why: u32, length: usize, now: f64) {
        with_client(|client, buffer| {
            client.broken(connection, why, &text(&buffer[..length]), moment(now));
        });
    }
    fn wake(now: f64) { with_client(|client, _| client.wake(moment(now))); }
    fn catch_up(now: f64) { with_client(|client, _| client.catch_up(moment(now))); }
    fn take_over() { with_client(|client, _| client.take_over()); }
    fn takeover_at() -> f64 { with_client(|client, _| Some(ms(client.takeover_at()))).unwrap_or(f64::INFINITY) }

    fn is_held(lease: u32, now: f64) -> i32 { with_client(|client, _| client.is_held(lease, moment(now)).into()) }
    fn remaining(lease: u32, now: f64) -> f64 {
        with_client(|client, _| client.remaining(lease, moment(now)).as_secs_f64() * 1e3)
    }
    fn check(lease: u32, now: f64) -> *const Record {
        let checked = to_response(with_client(|client, _| Some(client.check(lease, moment(now)))).unwrap_or(Ok(())));
        with(|instance| instance.respond(checked))
    }
    fn lost(lease: u32, now: f64) -> i32 {
        with_client(|client, _| client.loss(lease, moment(now)).map_or(0, |reason| reason as i32))
    }
    fn fence(lease: u32) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "fences are below 2^53")]
        with_client(|client, _| client.fence(lease) as f64)
    }
    fn owner_token(lease: u32) -> *const Record {
        let token = with_client(|client, _| client.owner_token(lease));
        with(|instance| instance.respond(Ok((kind::TOLD, token))))
    }
    fn waited(lease: u32) -> f64 { with_client(|client, _| client.waited(lease).as_secs_f64() * 1e3) }
    fn replicas(lease: u32) -> u32 { with_client(|client, _| client.replicas(lease)) }
    fn is_done(lease: u32) -> i32 { with_client(|client, _| client.is_done(lease).into()) }
    fn next(lease: u32) -> u32 { with_client(|client, _| client.next(lease).unwrap_or(0)) }
    fn slot(lease: u32) -> i32 { with_client(|client, _| client.slot(lease).into()) }
    fn released(length: usize) -> *const Record {
        let error = with_client(|_, buffer| Some(portable::released(&text(&buffer[..length]))));
        with(|instance| instance.respond(to_response(error.map_or(Ok(()), Err))))
    }
}
