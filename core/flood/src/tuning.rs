//! The thresholds by which nodes and the leader judge a flood. "The threshold" is that of the XdpProtection.

pub struct Tuning {
    /// A node's flood begins when its excess is worth this many seconds of traffic at the threshold.
    pub trips_at: f64,
    /// While a target has a rule, this share of the threshold is enough for another.
    pub under_attack: f64,
    /// A flood continues while its rate is above this share of the threshold.
    pub continues: f64,
    /// A rule is narrowed to an address, a port or a few sources that have this share of its samples.
    pub most: f64,
    /// A ban lists at most this many sources.
    pub heavy_sources: usize,
    /// A server that answers this share of the traffic is overloaded, and not attacked.
    pub answered: f64,
    /// A client with this many new flows per second comes near the limit for one source, so rules spare it.
    pub busy_client: f64,
    /// A defence is wrong if the node takes up this share of the packets that it tests.
    pub taken_up: f64,
    /// A lifted rule is not armed again for this long.
    pub pause_ms: i64,
    /// For this long, its traffic gets the longest wait for a reaction.
    pub patience_ms: i64,
    /// A crowd is doubtful above this multiple of its usual rate. That is also the proposed limit.
    pub above_usual: f64,
    /// A surge brings unwanted packets with it. A flood exceeds the growth of the wanted traffic by this factor.
    pub beyond_surge: f64,
    /// Other witnesses confirm a flood when they see this share of the threshold.
    pub confirming: f64,
    /// The leader lowers the nodes' threshold for a flood that still passes after this time.
    pub spread_ms: i64,
    /// The threshold stays low for this long. An armed rule keeps it until the rule ends.
    pub lowered_ms: i64,
    /// The leader reports an anomaly without a rule after this time.
    pub notable_ms: i64,
    /// The miner looks for a pattern in this much of a flood that has a node's rule.
    pub refining_seconds: f64,
    /// The trickle of a retry test stops for this long once a server holds a slot for one of its packets.
    pub slot_ms: i64,
    /// The retry test spares the lengths of the usual requests while at most this share of the flood has them.
    pub passed_by_length: f64,
    /// A truncation warns once no resolver has come back over TCP for this long.
    pub unanswered_ms: i64,
    /// A trial truncates about this many DNS queries. It arms the rule if the share `taken_up` does not come back.
    pub trial_queries: usize,
    /// TCP port 53 counts as blocked if nobody comes back after this many truncated queries of known clients.
    pub canaries: usize,
    /// A busy source carries clients for this long after each handshake.
    pub shared_ms: i64,
    /// The SYNs of such sources are left to the kernel up to this rate, at which its cookies still served 99 % of the clients.
    pub cookies_per_second: f64,
}

pub const TUNING: Tuning = Tuning {
    trips_at: 0.1,
    under_attack: 0.25,
    continues: 0.2,
    most: 0.8,
    heavy_sources: 16,
    answered: 0.125,
    busy_client: 50.0,
    taken_up: 0.75,
    pause_ms: 30_000,
    patience_ms: 600_000,
    above_usual: 4.0,
    beyond_surge: 1.5,
    confirming: 0.05,
    spread_ms: 400,
    lowered_ms: 5_000,
    notable_ms: 2_000,
    refining_seconds: 3.0,
    slot_ms: 60_000,
    passed_by_length: 0.06,
    unanswered_ms: 10_000,
    trial_queries: 8,
    canaries: 2,
    shared_ms: 10_000,
    cookies_per_second: 70_000.0,
};
