//! The TLS metrics of this process.

use super::{Kind, Page};

/// Writes the TLS metrics. Omits the expiry if there is no certificate, since 0 would trigger alerts.
pub(super) fn write(page: &mut Page) {
    const EXPIRY: &str = "kvorum_tls_expiry_time_seconds";
    let figures = kvorum_tls::of_process().figures();
    let help = "When the certificate in use expires, in Unix time.";
    page.family(EXPIRY, help, Kind::Gauge);
    if let Some(seconds) = figures.expiry_seconds {
        page.sample(EXPIRY, &[], seconds);
    }
    page.single(
        "kvorum_tls_files_refused",
        "1 if the TLS files have changed and cannot be used.",
        Kind::Gauge,
        u8::from(figures.are_files_refused),
    );
    page.single(
        "kvorum_tls_handshakes_failed_total",
        "TLS handshakes of accepted connections that failed.",
        Kind::Counter,
        figures.failed_handshakes,
    );
    page.single(
        "kvorum_tls_plain_connections_total",
        "Plain connections that the mode require would have refused.",
        Kind::Counter,
        figures.plain_connections,
    );
}
