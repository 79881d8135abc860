//! Three nodes that exchange hellos.

use super::*;

struct Three {
    nodes: [Sentinel; 3],
    now_ms: u64,
    heard_ms: [u64; 3],
}

const HEALTHY: Option<Health> = Some(Health::Healthy);

impl Three {
    fn new() -> Self {
        let node = |number: u16| {
            Sentinel::new(SentinelConfig {
                name: "m".to_owned(),
                node: NodeId(number.into()),
                redis: ("::1".to_owned(), number),
                sentinel: ("::1".to_owned(), 100 + number),
            })
        };
        let mut three = Self {
            nodes: [1, 2, 3].map(node),
            now_ms: 5000,
            heard_ms: [5000; 3],
        };
        three.run([HEALTHY; 3]);
        assert_eq!(three.masters(), [1; 3]);
        three
    }

    /// Two seconds, in which a node without health is frozen. Gives what the third node publishes.
    fn run(&mut self, health: [Option<Health>; 3]) -> Vec<String> {
        let mut switches = Vec::new();
        for at in (0..3).cycle().take(60) {
            self.now_ms += 33;
            let Some(health) = health[at] else { continue };
            let others = [(at + 1) % 3, (at + 2) % 3];
            let silent = others.map(|other| {
                (
                    self.nodes[other].own.node,
                    self.now_ms - self.heard_ms[other],
                )
            });
            let seen = Observation {
                health,
                silent_ms: silent.into(),
                down_after_ms: 1000,
            };
            for (channel, text) in self.nodes[at].observe(seen, self.now_ms) {
                switches.extend((at == 2 && channel == SWITCH_MASTER).then_some(text));
            }
            self.heard_ms[at] = self.now_ms;
            let hello = self.nodes[at].hello();
            for other in others {
                self.nodes[other].hear(hello.as_bytes(), self.now_ms);
            }
        }
        switches
    }

    fn masters(&self) -> [u16; 3] {
        self.nodes.each_ref().map(|node| node.master.redis.1)
    }
}

#[test]
fn a_master_is_replaced_once_and_does_not_come_back() {
    for trouble in [None, Some(Health::Leaving), Some(Health::CutOff)] {
        let mut three = Three::new();
        assert_eq!(three.run([trouble, HEALTHY, HEALTHY]), ["m ::1 1 ::1 2"]);
        assert_eq!(three.run([HEALTHY; 3]), [""; 0]);
        assert_eq!(three.masters(), [2; 3]);
    }
}

#[test]
fn the_trouble_of_another_node_moves_no_client() {
    let mut three = Three::new();
    assert_eq!(three.run([HEALTHY, None, Some(Health::Leaving)]), [""; 0]);
    assert_eq!(three.run([HEALTHY; 3]), [""; 0]);
}

#[test]
fn the_last_node_names_itself_unless_it_is_cut_off() {
    let mut three = Three::new();
    three.run([None, None, Some(Health::CutOff)]);
    assert!(three.nodes[2].knows_no_master());
    three.run([None, None, Some(Health::Leaving)]);
    assert!(!three.nodes[2].knows_no_master());
    assert_eq!(three.masters()[2], 3);
}
