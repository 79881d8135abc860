//! How two nodes authenticate each other before the first frame.
//!
//! Whoever reaches the peer port could otherwise vote and append. So both sides show that they hold
//! the cluster's secret, over fresh random numbers of both, and over everything that was claimed:
//!
//! ```text
//! dialer   -> hello:   "kvorum-p" | version u8 | link u8 | cluster u64 | from u64 | to u64 | nonce 32
//! acceptor -> answer:  status u8 | nonce 32 | MAC("kvorum acceptor", hello, nonce)
//! dialer   -> proof:   MAC("kvorum dialer", hello, nonce of the acceptor)
//! acceptor -> welcome: 1
//! ```
//!
//! All numbers are little-endian. A refusal is a status other than 1, with nothing after it. The acceptor
//! sends its proof first; it is bound to the dialer's nonce and says "acceptor", so it can neither be
//! replayed later nor reflected as a dialer's. Only TLS protects the frames that follow: without it, the
//! network must keep strangers out of established connections.

use std::io;

use kvorum_base::{ClusterId, NodeId, Reader};
use kvorum_node::Link;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use kvorum_secret::{MAC_LEN, Secret, random};

use crate::secrets::Secrets;

const MAGIC: &[u8; 8] = b"kvorum-p";
const VERSION: u8 = 1;
const NONCE_LEN: usize = 32;
const HELLO_LEN: usize = 8 + 1 + 1 + 8 + 8 + 8 + NONCE_LEN;

const OK: u8 = 1;
const REFUSED_VERSION: u8 = 2;
const REFUSED_CLUSTER: u8 = 3;
const REFUSED_NODE: u8 = 4;
const REFUSED_PROOF: u8 = 5;
/// The handshake's status code that refuses a connection without TLS where TLS is required.
pub(super) const REFUSED_PLAIN: u8 = 6;

const PLAIN_PEER: &str =
    "the peer accepts only TLS: give this node --tls-cert, and --tls-mode prefer or require";

/// This node's ids and secrets, for the handshake.
#[derive(Clone, Debug)]
pub struct Identity {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub secrets: Secrets,
}

/// What the acceptor knows of the node that dials.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialer {
    /// The dialer belongs to the cluster, and is the one of the two nodes that should dial.
    Member,
    /// The dialling node was removed from the cluster.
    Removed,
    /// The dialer is not a node that should dial this one, and is not known to be removed.
    Unknown,
}

/// Performs the dialer's side of the handshake. Returns the cluster secret that both sides proved to know,
/// which the acceptor chose. If `renews` (after a secret rotation), only the current secret is accepted.
///
/// # Errors
/// If the connection ends, or the other side refuses or cannot prove itself.
pub async fn dial<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    identity: &Identity,
    to: NodeId,
    link: Link,
    renews: bool,
) -> io::Result<Secret> {
    let nonce: [u8; NONCE_LEN] = random();
    let mut hello = Vec::with_capacity(HELLO_LEN);
    hello.extend_from_slice(MAGIC);
    hello.extend_from_slice(&[VERSION, link_number(link)]);
    hello.extend_from_slice(&identity.cluster.0.to_le_bytes());
    hello.extend_from_slice(&identity.node.0.to_le_bytes());
    hello.extend_from_slice(&to.0.to_le_bytes());
    hello.extend_from_slice(&nonce);
    say(stream, &hello).await?;

    match stream.read_u8().await? {
        OK => {}
        REFUSED_VERSION => {
            return Err(refused(
                "the peer speaks another version of the peer protocol: run the same version on all \
                 nodes",
            ));
        }
        REFUSED_CLUSTER => return Err(refused("the peer belongs to another cluster")),
        REFUSED_NODE => {
            return Err(refused(
                "the peer refused this node, or another node has the peer's address: the peer's \
                 log says which",
            ));
        }
        REFUSED_PLAIN => return Err(refused(PLAIN_PEER)),
        _ => return Err(refused("the peer does not answer like a kvorum node")),
    }
    let mut answer = [0; NONCE_LEN + MAC_LEN];
    stream.read_exact(&mut answer).await?;
    let (their_nonce, mac) = answer.split_at(NONCE_LEN);
    let mut accepted = identity.secrets.accepted().take(if renews { 1 } else { 2 });
    let secret =
        accepted.find(|secret| secret.verify("kvorum acceptor", &[&hello, their_nonce], mac));
    let secret = secret.ok_or_else(|| refused("the peer does not know the cluster's secret"))?;
    let proof = secret.mac("kvorum dialer", &[&hello, their_nonce]);
    say(stream, &proof).await?;
    match stream.read_u8().await? {
        OK => Ok(secret.clone()),
        _ => Err(refused(
            "the peer did not accept our proof of the cluster's secret",
        )),
    }
}

/// Performs the acceptor's side of the handshake. `judge` decides whether a node may dial this one.
///
/// # Errors
/// If the connection ends, or the other side cannot prove itself.
pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    identity: &Identity,
    judge: impl Fn(NodeId) -> Dialer,
) -> io::Result<(NodeId, Link)> {
    let mut hello = [0; HELLO_LEN];
    stream.read_exact(&mut hello).await?;
    let claim = Claim::read(&hello)?;
    if let Some((status, reason)) = claim.refusal(identity, judge(claim.from)) {
        say(stream, &[status]).await?;
        return Err(refused(&reason));
    }
    let nonce: [u8; NONCE_LEN] = random();
    let secret = &identity.secrets.current;
    let mac = secret.mac("kvorum acceptor", &[&hello, &nonce]);
    say(stream, &[&[OK][..], &nonce, &mac].concat()).await?;

    let mut proof = [0; MAC_LEN];
    stream.read_exact(&mut proof).await?;
    if !secret.verify("kvorum dialer", &[&hello, &nonce], &proof) {
        say(stream, &[REFUSED_PROOF]).await?;
        return Err(refused(&format!(
            "Refused node {}: it does not know the cluster's secret.",
            claim.from
        )));
    }
    say(stream, &[OK]).await?;
    Ok((claim.from, claim.link))
}

async fn say(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

/// The unverified content of the handshake's first message.
struct Claim {
    version: u8,
    link: Link,
    cluster: ClusterId,
    from: NodeId,
    to: NodeId,
}

impl Claim {
    fn read(hello: &[u8; HELLO_LEN]) -> io::Result<Self> {
        let malformed =
            |_| refused("Refused a connection: the peer port is for kvorum nodes only.");
        let mut reader = Reader::new(hello);
        if reader.take(MAGIC.len(), "magic").map_err(malformed)? != MAGIC {
            return Err(malformed(reader.malformed("magic")));
        }
        Ok(Self {
            version: reader.u8("version").map_err(malformed)?,
            link: match reader.u8("link").map_err(malformed)? {
                0 => Link::Urgent,
                1 => Link::Bulk,
                _ => return Err(malformed(reader.malformed("link"))),
            },
            cluster: ClusterId(reader.u64("cluster").map_err(malformed)?),
            from: NodeId(reader.u64("from").map_err(malformed)?),
            to: NodeId(reader.u64("to").map_err(malformed)?),
        })
    }

    /// Returns the status code for the dialer and a log line, if the dialer must be refused.
    fn refusal(&self, identity: &Identity, dialer: Dialer) -> Option<(u8, String)> {
        let Self { from, to, .. } = self;
        let (status, reason) = match dialer {
            _ if self.version != VERSION => (
                REFUSED_VERSION,
                "it speaks another version of the peer protocol. Run the same version on all nodes.",
            ),
            _ if self.cluster != identity.cluster => (
                REFUSED_CLUSTER,
                "it belongs to another cluster, which has a node at this address. Remove that node there.",
            ),
            Dialer::Removed => (REFUSED_NODE, "it was removed from this cluster. Stop it."),
            _ if *to != identity.node => {
                let text = format!(
                    "Refused a link to node {to}: node {} has its address now.",
                    identity.node
                );
                return Some((REFUSED_NODE, text));
            }
            Dialer::Unknown => (REFUSED_NODE, "this node does not know it yet."),
            Dialer::Member => return None,
        };
        Some((status, format!("Refused node {from}: {reason}")))
    }
}

/// Returns a link's number in the handshake, which is also its index among the two links to a peer.
pub(super) fn link_number(link: Link) -> u8 {
    match link {
        Link::Urgent => 0,
        Link::Bulk => 1,
    }
}

fn refused(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(cluster: u64, node: u64, secret: u8) -> Identity {
        Identity {
            cluster: ClusterId(cluster),
            node: NodeId(node),
            secrets: Secrets::new(Secret::new([secret; 32]), None),
        }
    }

    fn judge(node: NodeId) -> Dialer {
        match node {
            NodeId(2) => Dialer::Member,
            _ => Dialer::Unknown,
        }
    }

    /// Runs a handshake in which node 2 dials, and returns the results of both sides.
    fn meet(
        dialer: Identity,
        to: u64,
        acceptor: Identity,
    ) -> (io::Result<Secret>, io::Result<(NodeId, Link)>) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .expect("a runtime");
        runtime.block_on(async {
            let (mut near, mut far) = tokio::io::duplex(1024);
            tokio::join!(
                async move { dial(&mut near, &dialer, NodeId(to), Link::Bulk, false).await },
                async move { accept(&mut far, &acceptor, judge).await },
            )
        })
    }

    #[test]
    fn two_nodes_of_a_cluster_meet() {
        let (dialed, accepted) = meet(identity(1, 2, 7), 3, identity(1, 3, 7));
        dialed.expect("dialed");
        assert_eq!(accepted.expect("accepted"), (NodeId(2), Link::Bulk));
    }

    #[test]
    fn a_stranger_is_turned_away_with_the_reason() {
        let other_secret = meet(identity(1, 2, 7), 3, identity(1, 3, 8));
        assert!(
            other_secret
                .0
                .expect_err("refused")
                .to_string()
                .contains("secret")
        );
        other_secret.1.expect_err("refused");
        let other_cluster = meet(identity(1, 2, 7), 3, identity(9, 3, 7));
        assert!(
            other_cluster
                .0
                .expect_err("refused")
                .to_string()
                .contains("another cluster")
        );
        let other_node = meet(identity(1, 2, 7), 4, identity(1, 3, 7));
        assert!(
            other_node
                .0
                .expect_err("refused")
                .to_string()
                .contains("another node")
        );
        let unknown = meet(identity(1, 5, 7), 3, identity(1, 3, 7));
        unknown.1.expect_err("refused");
    }

    /// A dialer without the secret cannot authenticate by echoing the acceptor's own proof.
    #[test]
    fn a_reflected_proof_is_none() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .expect("a runtime");
        runtime.block_on(async {
            let (mut near, mut far) = tokio::io::duplex(1024);
            let acceptor = identity(1, 3, 7);
            let thief = async move {
                let mut hello = Vec::new();
                hello.extend_from_slice(MAGIC);
                hello.extend_from_slice(&[VERSION, 0]);
                for number in [1u64, 2, 3] {
                    hello.extend_from_slice(&number.to_le_bytes());
                }
                hello.extend_from_slice(&[0; NONCE_LEN]);
                near.write_all(&hello).await.expect("sent");
                let mut answer = [0; 1 + NONCE_LEN + MAC_LEN];
                near.read_exact(&mut answer).await.expect("answered");
                near.write_all(&answer[1 + NONCE_LEN..])
                    .await
                    .expect("sent");
                near.read_u8().await.expect("a status")
            };
            let (status, accepted) =
                tokio::join!(
                    thief,
                    async move { accept(&mut far, &acceptor, judge).await }
                );
            assert_eq!(status, REFUSED_PROOF);
            accepted.expect_err("refused");
        });
    }
}
