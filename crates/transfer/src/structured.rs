//! Copies and compares the values of a running server that are more than a [list of elements](crate::plain):
//! streams and Bloom filters. Each is handled separately.

use kvorum_rdb::Kind;

use crate::error::Result;
use crate::source::{NO_KEY, Source};
use crate::streams::Making;
use crate::target::{Put, Target};
use crate::{filters, streams};

pub(crate) async fn copy(
    source: &mut Source,
    target: &mut Target,
    key: &[u8],
    kind: Kind,
    replaces: bool,
) -> Result<Option<Put>> {
    let mut making = Making::begin(target, key).await?;
    let built = match kind {
        Kind::Bloom => filters::build(source, &mut making, key).await,
        _ => streams::build(source, &mut making, key).await,
    };
    let end = match built {
        Ok(()) => source.end(key).await?,
        Err(error) if error.is_replaced() => NO_KEY,
        Err(error) => return Err(error),
    };
    match end {
        NO_KEY => making.abandon().await,
        end => making.finish(key, end, replaces).await.map(Some),
    }
}

pub(crate) async fn is_same(
    source: &mut Source,
    target: &mut Target,
    key: &[u8],
    kind: Kind,
) -> Result<bool> {
    if !target.expiries(key, source.end(key).await?).await? {
        return Ok(false);
    }
    let compared = match kind {
        Kind::Bloom => filters::compare(source, target, key).await,
        _ => streams::compare(source, target, key).await,
    };
    match compared {
        // The key has expired or was deleted meanwhile.
        Err(error) if error.is_replaced() => {
            Ok(source.end(key).await? == NO_KEY && target.expiries(key, NO_KEY).await?)
        }
        compared => compared,
    }
}
