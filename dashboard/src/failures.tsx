// What stands in place of a page, or of a part of it, that fails.
import { Component, type ReactNode } from "react";

/** What fails takes nothing else with it, and says so. */
export class Failures extends Component<{ children: ReactNode; instead?: ReactNode }, { reason: string | null }> {
  override state = { reason: null };

  static getDerivedStateFromError(error: unknown) {
    return { reason: String(error) };
  }

  override render() {
    if (this.state.reason === null) {
      return this.props.children;
    }
    return (
      this.props.instead ?? (
        <section className="empty">
          <h1>This page has failed</h1>
          <p>Loading it again may help; the cluster is not concerned.</p>
          <pre>{this.state.reason}</pre>
        </section>
      )
    );
  }
}
