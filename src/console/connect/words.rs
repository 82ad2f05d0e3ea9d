//! The words of an error message that say what went wrong, and nothing about whose data or login it was.

use std::collections::HashSet;
use std::sync::LazyLock;

const WORDS: &str = "
    a able abort aborted about above accept accepted access account acquire active add added additional address after
    again against all allow allowed already also alter an and another any api applied apply are argument array as
    assigned at attempt attempting attempts authenticate authentication authorization authorized available avro back
    bad batch be because been before being between binlog body boolean both bound broken broker brokers bucket buffer
    build building but by byte byte[] bytes call can can't cannot cast cause caused certificate certification change
    changed character check class client close closed cluster code collection column columns command commit committed
    communications compatible complete completed config configs configuration configurations configure configured
    conflict conflicting connect connected connecting connection connections connector connectors constraint construct
    consumer contain contains content conversion convert converter converting correct could couldn't create created
    creating credentials current data database date dead deadlock decimal decode default defined definition delete
    deleted denied deserialization deserialize deserializing detected device did different directory disabled
    disconnected disk do document does doesn't down driver due duplicate during each either empty enable enabled
    encountered end endpoint enough entry error error(s errors establish event exceed exceeded exceeds exception
    execute executing execution exhausted exist existing exists exiting expected expecting expired fail failed failure
    false fatal fenced fetch fetching field fields file files find first flush following for forbidden foreign format
    found from full gateway get given got greater group handler handshake has have header heap history host hostname
    http id if illegal implements in incompatible incorrect index initialize initializing input insert instance
    instead insufficient int integer internal interrupted into invalid is isn't it its jdbc json kafka key keys
    keystore killed known large larger last leader least left length less letter limit line link list load lock log
    login long longer lost magic malformed manually many map mapping match matches maximum may memory message messages
    metadata method minimum mismatch missing mode momentarily more ms must name named need needs network never new no
    node non-empty non-null none not not-null null number object obtain occurred of offset offsets old on one only
    open operation option optional or other out output packet parameter parse parsing partition partitions password
    path payload peer permission permissions permitted pipe pkix plain please plugin poll pool port position possible
    present primary privilege privileges process processing producer properties property protobuf protocol provide
    provided provider publication query queue quota range rate reach reached read read-only reading reason rebalance
    receive received record records recover refused register registering registry rejected relation remote replica
    replication request requested requests require required requires reset resolvable resolve resource response
    restart restarted result retries retrieve retrieving retry returned role route row rows running same sasl schema
    schemas seconds send sending sent serialization serialize serialized serializing server service session set
    setting should shutdown sink size slot small snapshot socket source space specified specify sql ssl stale start
    started starting state statement status still stop stopped storage stream string struct subject successfully such
    suitable support supported syntax system table tables target task tasks terminated than that the then there these
    this threw time timed timeout timestamp tls to token tolerance too topic topics transaction transform
    transformation true truncated truststore try trying type types unable unauthorized unavailable uncaught unexpected
    unique unknown unreachable unrecognized unrecoverable unsupported until up update url urls use used user username
    using valid validate validation value values version violates violation wait waiting was were when where whether
    which while will with within without worker write writing written wrong yet you your
";

static COMMON: LazyLock<HashSet<&str>> = LazyLock::new(|| WORDS.split_whitespace().collect());

pub fn is_common(lowercase_word: &str) -> bool {
    COMMON.contains(lowercase_word)
}
