//! Acts as the master of a Redis or Valkey: a snapshot of one mark, and then one MULTI for each later mark.
//!
//! A replica expires nothing by itself and obeys its master whatever its memory limit, which a stream of
//! writes to another master could not ensure. Each replica has its own [tracker](crate::journal::tracker), so
//! the cluster needs no journal, and a slow replica only gets fewer and larger transactions. There is no
//! backlog: a replica that connects again gets a new snapshot.

mod confirmations;
mod handshake;
mod replica;
mod whole;

use std::net::{TcpListener, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use kvorum_client::Runtime;
use kvorum_tls::Tls;

use self::handshake::Peer;
use crate::dump::Server;
use crate::error::{Error, Result, failed};
use crate::modules::Modules;
use crate::moment::nodes::Nodes;
use crate::progress::notice;
use crate::topology::Connector;

/// The maximum number of connections. Further ones are closed immediately.
const CONNECTIONS_MAX: usize = 64;
/// The most Redis replicas served at once. Each needs two snapshots in every shard, which can keep only a
/// few.
const REPLICAS_MAX: usize = 4;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub struct Options {
    pub address: String,
    /// The password that replicas must send. Without one the address must be a loopback address.
    pub password: Option<String>,
    /// The encryption of the replicas' connections.
    pub tls: Tls,
    /// Only keys that match this SCAN pattern are sent, and no libraries.
    pub pattern: Option<String>,
    /// The version of the replicas.
    pub server: Server,
    pub modules: Modules,
    /// True to drop the search indexes, and the parts of values that a replica cannot hold.
    pub accepts_loss: bool,
}

/// Serves Redis replicas until one turns out unable to apply the cluster's writes. The caller then ends the
/// process. `connect` is called on the thread of each replica.
pub fn run(
    connect: impl Fn() -> Connector + Send + Sync + 'static,
    options: Options,
) -> Result<()> {
    let unbound = |error| failed!("cannot listen on {}: {error}", options.address);
    let addresses = Vec::from_iter(options.address.to_socket_addrs().map_err(unbound)?);
    if options.password.is_none() && addresses.iter().any(|address| !address.ip().is_loopback()) {
        return Err(failed!(
            "anyone who reaches {} could read all keys: give --serve-password, or listen on 127.0.0.1",
            options.address
        ));
    }
    Nodes::find(&Runtime::new()?, &connect())?;
    let listener = TcpListener::bind(&addresses[..]).map_err(unbound)?;
    notice(&format!(
        "waiting for REPLICAOF at {}",
        listener.local_addr().map_err(unbound)?
    ));
    let (stop, stopped) = channel();
    std::thread::spawn(move || accept(&listener, &connect, &options, &stop));
    Err(stopped.recv().map_err(|_| "the listener has failed")?)
}

fn accept(
    listener: &TcpListener,
    connect: &(dyn Fn() -> Connector + Sync),
    options: &Options,
    stop: &Sender<Error>,
) {
    // Count the open connections, and the replicas among them, by the reference counts of two `Arc`s.
    let (connections, replicas) = (Arc::new(()), &Arc::new(()));
    std::thread::scope(|threads| {
        loop {
            let Ok((socket, from)) = listener.accept() else {
                std::thread::sleep(ACCEPT_PAUSE);
                continue;
            };
            if Arc::strong_count(&connections) <= CONNECTIONS_MAX {
                let (counted, name) = (Arc::clone(&connections), from.to_string());
                drop(std::thread::Builder::new().spawn_scoped(threads, move || {
                    match serve(socket, &name, replicas, &connect(), options) {
                        Err(Error::UnfitReplica(why)) => drop(stop.send(failed!("{name}: {why}"))),
                        Err(error) => notice(&format!("{name}: {error}")),
                        Ok(()) => {}
                    }
                    drop(counted);
                }));
            }
        }
    });
}

fn serve(
    socket: TcpStream,
    name: &str,
    replicas: &Arc<()>,
    connector: &Connector,
    options: &Options,
) -> Result<()> {
    let Some((mut peer, request)) = Peer::greet(socket, options).map_err(replica::lost)? else {
        return Ok(());
    };
    let counted = Arc::clone(replicas);
    if Arc::strong_count(&counted) > 1 + REPLICAS_MAX {
        return peer
            .say(&format!("-ERR at most {REPLICAS_MAX} replicas can attach"))
            .map_err(replica::lost);
    }
    replica::feed(peer, name, request, connector, options)
}
