//! Large requests: how large they may be (`proto-max-bulk-len`), and how many are read at a time.
//!
//! The setting limits only what clients send. Links and the tools that copy stored data are exempt, so
//! lowering it keeps no value from being restored. The memory of the process limits everyone.
//!
//! A client needs a *permit* to send more than [`VALUE_BYTES_MAX`] at once. Without one it is not read, so
//! TCP applies backpressure. A client that falls silent loses its permit, so it cannot block the others.

use std::collections::VecDeque;

use kvorum_base::ConnId;
use kvorum_kv::limits::{BULK_BYTES_DEFAULT, STRING_BYTES_MAX, VALUE_BYTES_MAX, WRITE_BYTES_MAX};
use kvorum_resp::InputLimits;

use super::Clients;
use super::client::Client;
use crate::env::Env;
use crate::limits::{
    ARGS_MAX, LARGE_REQUESTS_BYTES_MAX, LARGE_REQUESTS_MEMORY_DIVISOR, VALUE_MEMORY_DIVISOR,
};
use crate::settings::Setting;

const BY_MEMORY: &str =
    ". A node or router needs 8 times as much memory as a value has, whatever the setting";
const _: () = assert!(VALUE_MEMORY_DIVISOR == 8, "the text says so");

#[derive(Default, Debug)]
pub(super) struct Permits {
    holders: Vec<ConnId>,
    waiting: VecDeque<ConnId>,
}

/// Returns the process's memory divided by `divisor`, in whole MiB, clamped to the allowed value sizes.
fn share_of_memory(env: &Env, divisor: u64) -> usize {
    let bytes = env.config.memory_bytes.unwrap_or(u64::MAX) / divisor;
    (bytes >> 20 << 20).clamp(VALUE_BYTES_MAX as u64, STRING_BYTES_MAX as u64) as usize
}

/// Returns `proto-max-bulk-len`. If it is not set, it depends on the memory.
pub(crate) fn bulk_setting(env: &Env) -> usize {
    match env.tuning.get(Setting::ProtoMaxBulkLen) {
        Some(bytes) => bytes as usize,
        None => share_of_memory(env, LARGE_REQUESTS_MEMORY_DIVISOR).min(BULK_BYTES_DEFAULT),
    }
}

impl Client {
    /// Returns the size limits of the client's next request. A larger one is dropped, and gets an error.
    pub(crate) fn input_limits(&self, env: &Env) -> InputLimits {
        let by_memory = share_of_memory(env, VALUE_MEMORY_DIVISOR);
        let is_exempt = self.is_link() || self.is_copy_tool();
        let (bulk_bytes, advice) = match bulk_setting(env) {
            _ if is_exempt => (by_memory, BY_MEMORY),
            bytes if bytes > by_memory => (by_memory, BY_MEMORY),
            bytes => (bytes, ""),
        };
        let request_bytes = bulk_bytes.max(VALUE_BYTES_MAX) + VALUE_BYTES_MAX;
        InputLimits {
            args_max: ARGS_MAX,
            bulk_bytes_max: bulk_bytes as u32,
            request_bytes_max: match is_exempt {
                true => request_bytes + VALUE_BYTES_MAX,
                false => request_bytes.min(WRITE_BYTES_MAX),
            } as u32,
            advice,
        }
    }

    /// Returns the bytes of the client's unfinished request and of its open transaction.
    pub(crate) fn unfinished_bytes(&mut self) -> usize {
        let connection = &mut self.connection;
        connection.input_bytes() + connection.transaction().map_or(0, |queue| queue.bytes())
    }

    fn needs_permit(&mut self, env: &Env) -> bool {
        let is_sending = env.now_tick < self.profile.active_tick + env.config.deadline_ticks;
        is_sending && self.unfinished_bytes() > VALUE_BYTES_MAX
            || self.request_bytes > VALUE_BYTES_MAX
            || !self.held.is_empty()
    }
}

impl Clients {
    /// Makes a client with a large unfinished request wait, unless it has a permit or gets one now.
    pub(crate) fn request_permit(&mut self, env: &Env, conn: ConnId) {
        if !self.permits.holders.contains(&conn)
            && !std::mem::replace(&mut self[conn].awaits_permit, true)
        {
            self.permits.waiting.push_back(conn);
            self.pass_permits_on(env);
        }
    }

    /// Passes the permits to send a large request from the clients that have finished to those that wait.
    pub(crate) fn pass_permits_on(&mut self, env: &Env) {
        let mut holders = std::mem::take(&mut self.permits.holders);
        holders.retain(|conn| {
            self.get_mut(*conn)
                .is_some_and(|client| client.needs_permit(env))
        });
        let room =
            share_of_memory(env, LARGE_REQUESTS_MEMORY_DIVISOR).min(LARGE_REQUESTS_BYTES_MAX);
        while holders.len() < (room / bulk_setting(env).max(VALUE_BYTES_MAX)).max(1)
            && let Some(conn) = self.permits.waiting.pop_front()
        {
            if let Some(client) = self.touch(conn) {
                (client.awaits_permit, client.profile.active_tick) = (false, env.now_tick);
                self.resumed.insert(conn);
                holders.push(conn);
            }
        }
        self.permits.holders = holders;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::connection::profile::Profile;
    use crate::event::PortMode;

    fn env_with(memory_mib: u64, setting_mib: Option<i64>) -> Env {
        let mut env = Env {
            config: Config {
                memory_bytes: Some(memory_mib << 20),
                deadline_ticks: 500,
                ..Config::default()
            },
            ..Env::default()
        };
        env.tuning
            .0
            .extend(setting_mib.map(|mib| (Setting::ProtoMaxBulkLen, mib << 20)));
        env
    }

    #[test]
    fn the_limit_follows_the_setting_the_memory_and_the_level() {
        let mut restorer = Client::default();
        restorer.profile.name = kvorum_kv::catalog::RESTORER.into();
        restorer.trust(None);
        for (memory, setting, expected, of_restorer) in [
            (8192, None, (128, 160, ""), 512),
            (1024, None, (64, 96, ""), 128),
            (256, None, (32, 64, ""), 32),
            (8192, Some(1), (1, 64, ""), 512),
            (8192, Some(512), (512, 500, ""), 512),
            (1024, Some(512), (128, 160, BY_MEMORY), 128),
        ] {
            let env = env_with(memory, setting);
            let limits = Client::default().input_limits(&env);
            let found = (
                limits.bulk_bytes_max >> 20,
                limits.request_bytes_max >> 20,
                limits.advice,
            );
            assert_eq!(found, expected, "{memory} MiB, {setting:?}");
            assert_eq!(
                restorer.input_limits(&env).bulk_bytes_max >> 20,
                of_restorer
            );
        }
    }

    #[test]
    fn large_requests_take_turns_and_a_silent_one_loses_its_turn() {
        let (mut env, mut clients) = (env_with(1024, None), Clients::default());
        let begun = [&b"*1\r\n$60000000\r\n"[..], &vec![0; 9 << 20]].concat();
        let conns = [0, 1, 2].map(|index| ConnId {
            index,
            generation: 0,
        });
        for conn in conns {
            let client = clients.open(Profile::new(conn, PortMode::Redis, "", "", 0), 0);
            client.trust(None);
            let (limits, mut scratch) = (client.input_limits(&env), kvorum_resp::Scratch::new());
            (client.connection).next_request_or_reply(&limits, &mut &begun[..], &mut scratch);
            clients.request_permit(&env, conn);
        }
        let waiting =
            |clients: &Clients| conns.map(|conn| clients.get(conn).is_some_and(Client::must_wait));
        assert_eq!(waiting(&clients), [false, true, true]);
        clients.close(conns[0]);
        clients.pass_permits_on(&env);
        assert_eq!(waiting(&clients), [false, false, true]);
        env.now_tick = 500;
        clients.pass_permits_on(&env);
        clients.request_permit(&env, conns[1]);
        assert_eq!(waiting(&clients), [false, true, false]);
    }
}
