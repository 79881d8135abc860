//! The dashboard: static files that are embedded in the binary.
//!
//! They are built from `dashboard/` and kept in its `dist`, so that building the binary needs nothing but a
//! Rust compiler; CI builds them again and compares. The content security policy lets the page talk only to
//! the node that served it, so injected code could not send data elsewhere.
//!
//! The sources are React and TypeScript. `npm run dev` shows a cluster that `kvorum up` has started. The
//! server's tests make the samples in `docs/api`, and the dashboard's tests read them.
//! `crates/kvorum/tests/it/operations/dashboard.rs` looks at every page with a real browser.

use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use kvorum_base::crc::crc32c;

use crate::control::ControlState;

/// The content security policy: the page may load from and connect to this server only.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

struct Embedded {
    path: &'static str,
    kind: &'static str,
    bytes: &'static [u8],
}

macro_rules! embedded {
    ($($path:literal = $file:literal, $kind:literal;)*) => {
        &[$(Embedded {
            path: $path,
            kind: $kind,
            bytes: include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../dashboard/dist/", $file)),
        },)*]
    };
}

static FILES: &[Embedded] = embedded! {
    "/" = "index.html", "text/html; charset=utf-8";
    "/dashboard.js" = "dashboard.js", "text/javascript; charset=utf-8";
    "/dashboard.css" = "dashboard.css", "text/css; charset=utf-8";
    "/icon.svg" = "icon.svg", "image/svg+xml";
    "/published.json" = "../../docs/performance/scale.json", "application/json";
    "/licences.md" = "licences.md", "text/plain; charset=utf-8";
};

pub(crate) fn routes() -> Router<Arc<ControlState>> {
    FILES.iter().fold(Router::new(), |routes, file| {
        let answer = move |headers: HeaderMap| async move { file.answer(&headers) };
        routes.route(file.path, get(answer))
    })
}

pub(crate) fn serves(path: &str) -> bool {
    FILES.iter().any(|file| file.path == path)
}

impl Embedded {
    /// Serves the file, or 304 if the browser's copy is current. Browsers must revalidate their copy each
    /// time, since an upgrade may change the file.
    fn answer(&self, headers: &HeaderMap) -> Response {
        let tag = format!("\"{:08x}\"", crc32c(self.bytes));
        let known = headers.get(header::IF_NONE_MATCH);
        let is_known = known.is_some_and(|known| known.as_bytes() == tag.as_bytes());
        let about = [
            (header::CONTENT_TYPE, self.kind),
            (header::CACHE_CONTROL, "no-cache"),
            (header::ETAG, &tag),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "no-referrer"),
        ]
        .map(|(name, value)| (name, value.to_owned()));
        match is_known {
            true => (StatusCode::NOT_MODIFIED, about).into_response(),
            false => (about, self.bytes).into_response(),
        }
    }
}
