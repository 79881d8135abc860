//! Programs that send each other messages (PUBLISH and SUBSCRIBE), over nodes and routers.

use crate::scripting::at_routers_and_at_nodes;

#[test]
#[ignore = "needs Python"]
fn redis_py_hears_at_any_node_and_router_what_is_published_at_another() {
    at_routers_and_at_nodes("redis_py_listening.py", 1);
}
