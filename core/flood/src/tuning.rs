//! The thresholds that several defences or the leader share. "The threshold" is that of the XdpProtection.

pub struct Tuning {
    /// A node arms a rule once the excess equals this many seconds at the threshold. Shorter bursts are ordinary.
    pub excess_seconds: f64,
    /// An attacked target needs only this share of the threshold for another rule, because attacks mix their vectors.
    pub second_vector_share: f64,
    /// Further sources join a ban above this share of the threshold. Below it, a few clients' unanswered packets would get them banned.
    pub ban_share: f64,
    /// A flood continues above this share of the threshold. The gap keeps a rule from flapping.
    pub release_share: f64,
    /// A rule is narrowed to the address, port or sources with this share of its samples. The rest may be ordinary traffic.
    pub dominant_share: f64,
    /// A server that answers this share of its requests is overloaded. Junk gets far fewer answers.
    pub overload_answer_share: f64,
    /// A source with this many new flows per second comes near the data plane's limits for a single source, so rules spare it.
    pub busy_source_per_second: f64,
    /// A sender is known after this time, which is longer than a node needs to arm a rule against it.
    pub known_after_ms: i64,
    /// A single source is judged by at least this many samples, which rarely agree by chance.
    pub min_samples: usize,
    /// A rule is wrong if the node accepts this share of the tested packets. Clients among a flood stay below that.
    pub false_positive_share: f64,
    /// A rule passes a kind of request untested while at most this share of the flood is of that kind.
    pub leak_share: f64,
    /// A lifted rule is not armed again for this long, so that its clients recover.
    pub rearm_delay_ms: i64,
    /// After a lifted rule, the node waits longest for reactions during this time, because the clients may be slow.
    pub probation_ms: i64,
    /// Traffic is unusual above this multiple of its usual rate. Daily peaks stay below it.
    pub baseline_factor: f64,
    /// The time constant of a usual rate. It spans bursts, and follows the time of day.
    pub baseline_ms: i64,
    /// The time constant of a usual rate during a doubt. A crowd that stays is usual after about a third of this time.
    pub baseline_in_doubt_ms: i64,
    /// A doubt ends unless its traffic shows again within this time. An excess trips more often.
    pub doubt_timeout_ms: i64,
    /// No limit is proposed below this share of the threshold, because such a rate hurts no service.
    pub min_limit_share: f64,
    /// A flood exceeds the growth of the wanted traffic by this factor, because a surge brings unwanted packets too.
    pub surge_factor: f64,
    /// Other nodes confirm a flood with this share of the threshold, since ECMP may spread it unevenly.
    pub confirmation_share: f64,
    /// The leader lowers the nodes' threshold after this time, by which a node would have armed its own rule.
    pub spread_delay_ms: i64,
    /// The threshold stays low for this long, so that the plan reaches the nodes and they arm their rules.
    pub spread_hold_ms: i64,
    /// The leader reports an anomaly without a rule after this time, which is a node's longest wait for a reaction.
    pub report_delay_ms: i64,
    /// The miner gets this much of a flood that has a node's rule. Later samples have hardly any reactions.
    pub mining_seconds: f64,
}

pub const TUNING: Tuning = Tuning {
    excess_seconds: 0.1,
    second_vector_share: 0.25,
    ban_share: 0.0625,
    release_share: 0.2,
    dominant_share: 0.8,
    overload_answer_share: 0.125,
    busy_source_per_second: 50.0,
    known_after_ms: 5_000,
    min_samples: 8,
    false_positive_share: 0.75,
    leak_share: 0.06,
    rearm_delay_ms: 30_000,
    probation_ms: 600_000,
    baseline_factor: 4.0,
    baseline_ms: 300_000,
    baseline_in_doubt_ms: 6 * 3_600_000,
    doubt_timeout_ms: 3_000,
    min_limit_share: 0.05,
    surge_factor: 1.5,
    confirmation_share: 0.05,
    spread_delay_ms: 400,
    spread_hold_ms: 5_000,
    report_delay_ms: 2_000,
    mining_seconds: 3.0,
};
