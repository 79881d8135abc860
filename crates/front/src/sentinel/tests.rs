//! Three nodes that exchange hellos.

use super::*;

struct Three {
    nodes: [Sentinel; 3],
    now_ms: u64,
    /// When each node has last heard each other one.
    contact_ms: [[u64; 3]; 3],
    /// The times from which the third node is cut off from the first, and from the second.
    cut_ms: [u64; 2],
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
            contact_ms: [[5000; 3]; 3],
            cut_ms: [u64::MAX; 2],
        };
        three.run([HEALTHY; 3]);
        assert_eq!(three.masters(), [1; 3]);
        three
    }

    /// Runs two seconds, in which a node with health `None` is frozen. Returns the third node's events.
    fn run(&mut self, health: [Option<Health>; 3]) -> Vec<String> {
        self.run_for(60, health)
    }

    /// Like `run`, for `steps` steps of 33 ms.
    fn run_for(&mut self, steps: usize, health: [Option<Health>; 3]) -> Vec<String> {
        let mut switches = Vec::new();
        for at in (0..3).cycle().take(steps) {
            self.now_ms += 33;
            let Some(health) = health[at] else { continue };
            let others = [(at + 1) % 3, (at + 2) % 3];
            let silent = others.map(|other| {
                (
                    self.nodes[other].own.node,
                    self.now_ms - self.contact_ms[at][other],
                )
            });
            let seen = Observation {
                health,
                silent_ms: silent.into(),
                voters: [1, 2, 3].map(NodeId).into(),
                down_after_ms: 1000,
            };
            for (channel, text) in self.nodes[at].observe(seen, self.now_ms) {
                switches.extend((at == 2 && channel == SWITCH_MASTER).then_some(text));
            }
            let hello = self.nodes[at].hello();
            for other in others {
                if at.max(other) == 2 && self.now_ms >= self.cut_ms[at.min(other)] {
                    continue;
                }
                self.contact_ms[other][at] = self.now_ms;
                self.nodes[other].receive(hello.as_bytes(), self.now_ms);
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
fn a_late_hello_of_a_replaced_master_moves_no_client() {
    let mut three = Three::new();
    let late = three.nodes[0].hello();
    assert_eq!(three.run([None, HEALTHY, HEALTHY]), ["m ::1 1 ::1 2"]);
    for at in [1, 2] {
        three.contact_ms[at][0] = three.now_ms;
        three.nodes[at].receive(late.as_bytes(), three.now_ms);
    }
    assert_eq!(three.run_for(9, [None, HEALTHY, HEALTHY]), [""; 0]);
    assert_eq!(three.masters()[1..], [2; 2]);
    assert_eq!(three.run([HEALTHY; 3]), [""; 0]);
    assert_eq!(three.masters(), [2; 3]);
}

#[test]
fn a_master_steps_back_for_an_elder_that_has_noticed_nothing() {
    let mut three = Three::new();
    three.run([None, HEALTHY, HEALTHY]);
    three.nodes[0].seen_at_ms = three.now_ms;
    assert_eq!(three.run([HEALTHY; 3]), ["m ::1 2 ::1 1"]);
    assert_eq!(three.masters(), [1; 3]);
}

#[test]
fn a_cut_off_node_gives_the_others_time_to_switch() {
    let mut three = Three::new();
    for (steps, is_given_up) in [(9, false), (12, true)] {
        three.run_for(steps, [Some(Health::CutOff), HEALTHY, HEALTHY]);
        assert_eq!(three.nodes[0].is_given_up(), is_given_up);
    }
}

#[test]
fn the_trouble_of_another_node_moves_no_client() {
    let mut three = Three::new();
    assert_eq!(three.run([HEALTHY, None, Some(Health::Leaving)]), [""; 0]);
    assert_eq!(three.run([HEALTHY; 3]), [""; 0]);
}

#[test]
fn a_node_that_loses_its_peers_one_by_one_announces_nothing() {
    for apart_ms in [0, 200, 900, 1500, 60_000] {
        let mut three = Three::new();
        three.cut_ms = [three.now_ms, three.now_ms + apart_ms];
        for _ in 0..2 {
            assert_eq!(three.run([HEALTHY; 3]), [""; 0], "{apart_ms} ms apart");
        }
        assert_eq!(three.masters(), [1; 3]);
    }
}

#[test]
fn a_leaving_node_names_itself_if_no_node_is_healthy() {
    let mut three = Three::new();
    three.run([None, Some(Health::Leaving), Some(Health::Leaving)]);
    assert_eq!(three.masters()[2], 3);
}

#[test]
fn a_hello_may_lack_a_vote() {
    assert_eq!(Hello::parse(b"1 5 a 1 a 2").unwrap().vote, None);
}

#[test]
fn a_master_that_is_heard_again_before_its_hello_stays() {
    for steps in [1, 10] {
        let mut three = Three::new();
        three.cut_ms[0] = three.now_ms;
        (0..steps).for_each(|_| drop(three.run([HEALTHY; 3])));
        three.contact_ms[2][0] = three.now_ms;
        assert_eq!(three.run([HEALTHY; 3]), [""; 0]);
    }
}
