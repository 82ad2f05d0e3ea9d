//! Schemas and values at and beyond the limits. Tests run on stacks of 2 MB, as the broker's threads do.

use prost_reflect::prost::encoding::bytes;

use super::*;
use crate::limits::{MAX_DEPTH, MAX_PROTOBUF_DEPTH, MAX_PROTOBUF_VALUE_DEPTH, MAX_SCHEMA_BYTES, MAX_TOTAL_BYTES};

fn nested(open: &str, middle: &str, close: &str, levels: usize) -> String {
    format!("{}{middle}{}", open.repeat(levels), close.repeat(levels))
}

fn numbered(count: usize, pattern: &str) -> String {
    (0..count).map(|at| pattern.replace("THIS", &at.to_string()).replace("NEXT", &(at + 1).to_string())).collect()
}

#[test]
fn the_deepest_schemas_work_and_deeper_ones_are_refused() {
    for (format, open, middle, close, levels) in [
        (Format::Avro, "{'type':'array','items':", "'int'", "}", MAX_DEPTH - 1),
        (Format::Json, "{'additionalProperties':", "{}", "}", MAX_DEPTH - 1),
        (Format::Protobuf, "message M {", "", "}", MAX_PROTOBUF_DEPTH),
    ] {
        let schema = parse(format, &nested(open, middle, close, levels));
        assert!(messages(&schema, &parse(format, &schema.normalized().unwrap())).is_empty());
        assert_eq!(parse(format, &schema.formatted("serialized").unwrap()).canonical(), schema.canonical());
        assert_says(try_parse(format, &nested(open, middle, close, 20_000), &[]), "nested deeper");
        assert!(matches!(try_parse(format, &" ".repeat(MAX_TOTAL_BYTES + 1), &[]), Err(SchemaError::TooLarge(_))));
    }
    for option in [nested("{a:", "1", "}", 20_000), nested("[", "1", "]", 20_000)] {
        assert_says(try_parse(Format::Protobuf, &format!("option (a) = {option};"), &[]), "nested deeper");
    }
}

#[test]
fn only_what_is_stored_counts_for_the_size() {
    let blanks = " ".repeat(MAX_SCHEMA_BYTES);
    parse(Format::Avro, &format!("{{'type':{blanks}'int'}}"));
    assert_says(try_parse(Format::Avro, &format!("{{'type':'int','note':'{blanks}'}}"), &[]), "the limit is");
}

#[test]
fn long_chains_of_names_end_with_an_error() {
    let links = numbered(1000, "{'type':'record','name':'RTHIS','fields':[{'name':'a','type':['null','RNEXT']}]},");
    let chain = format!("[{links}{{'type':'fixed','name':'R1000','size':1}}]");
    assert_says(try_parse(Format::Avro, &chain, &[]), "nested deeper");
    let avro = try_parse(Format::Avro, "'R0'", &[("chain", &chain)]).unwrap();
    assert_says(avro.validate(&[2; 1000]), "nested deeper");
    assert_says(avro.encode(&nested("{\"a\":", "null", "}", MAX_DEPTH), None), "nested deeper");

    let links = numbered(1000, "'THIS':{'allOf':[{'$ref':'#/NEXT'}]},");
    let json = parse(Format::Json, &format!("{{{links}'1000':{{}},'$ref':'#/0'}}"));
    assert_says(json.validate(b"1"), "nested deeper");
    assert_says(parse(Format::Json, "{'not':{'$ref':'#'}}").validate(b"1"), "nested deeper");
    assert_says(
        parse(Format::Json, "{'items':{'$ref':'#'}}").validate(nested("[", "", "]", 120).as_bytes()),
        "nested deeper",
    );
    for schema in [avro, json] {
        assert_says(schema.incompatibilities(&schema, Direction::Backward, Policy::Strict), "nested deeper");
    }
}

#[test]
fn few_bytes_cannot_ask_for_much_work() {
    let links = numbered(60, "'THIS':{'allOf':[{'$ref':'#/NEXT'},{'$ref':'#/NEXT'}]},");
    let doubling = parse(Format::Json, &format!("{{{links}'60':{{}},'$ref':'#/0'}}"));
    assert_says(doubling.validate(b"1"), "steps");
    assert!(messages(&doubling, &doubling).is_empty());
    assert_says(parse(Format::Avro, "{'type':'array','items':'null'}").decode(b"\xfe\xff\xff\xff\xff\x7f\0"), "steps");
    let long = format!("\"{}\"", "a".repeat(30_000));
    assert_says(parse(Format::Json, "{'pattern':'(?=.*c)b'}").validate(long.as_bytes()), "steps");
    let overlapping = format!("message M {{ {} }}", numbered(1000, "optional M mNEXT = NEXT; reserved 1 to 9000;"));
    assert_says(parse(Format::Protobuf, &overlapping).formatted("serialized"), "the number 1 twice");
    let backtracking = parse(Format::Json, r"{'not':{'pattern':'^(a|aa)+\\1b$'}}");
    assert_says(backtracking.validate(format!("\"{}cb\"", "a".repeat(60)).as_bytes()), "too complex");
}

#[test]
fn a_long_namespace_cannot_multiply_a_schema() {
    let (namespace, aliases) = ("n".repeat(1000), numbered(40_000, "'aTHIS',"));
    let text = format!("{{'type':'fixed','size':1,'name':'{namespace}.F','aliases':[{aliases}'z']}}");
    assert_says(try_parse(Format::Avro, &text, &[]), "steps");
}

#[test]
fn a_comparison_stops_after_its_steps() {
    let wide = |kind: &str| {
        let branch = format!("{{'type':'{kind}','title':'THIS{}'}},", "x".repeat(2000));
        parse(Format::Json, &format!("{{'oneOf':[{}false]}}", numbered(200, &branch)))
    };
    assert_says(wide("null").incompatibilities(&wide("string"), Direction::Backward, Policy::Strict), "steps");
}

#[test]
fn protobuf_values_are_bounded_also_inside_any() {
    let schema = parse(
        Format::Protobuf,
        "syntax = 'proto3'; message M { M m = 1; google.protobuf.Any any = 2; google.protobuf.Value v = 3; }",
    );
    let field = |number, content: Vec<u8>| {
        let mut out = Vec::new();
        bytes::encode(number, &content, &mut out);
        out
    };
    let decode = |message: Vec<u8>| schema.decode(&[vec![0], message].concat());
    let chain = |levels| (1..levels).fold(Vec::new(), |inner, _| field(1, inner));
    let deepest = decode(chain(MAX_PROTOBUF_VALUE_DEPTH)).unwrap();
    assert_eq!(schema.encode(&deepest, None).unwrap()[1..], chain(MAX_PROTOBUF_VALUE_DEPTH));
    assert_says(decode(chain(1000)), "nested deeper");
    let lists = nested("[", "", "]", MAX_PROTOBUF_VALUE_DEPTH - 1);
    assert!(schema.encode(&format!("{{\"v\":{lists}}}"), None).is_err());
    let in_any = |inner, _| field(2, [field(1, b"type.googleapis.com/M".to_vec()), field(2, inner)].concat());
    assert!(decode((0..3).fold(Vec::new(), in_any)).is_ok());
    assert_says(decode((0..1000).fold(Vec::new(), in_any)), "nested deeper");
    assert!(decode((2..MAX_PROTOBUF_VALUE_DEPTH).fold(chain(1000), in_any)).is_err());
}

#[test]
fn imports_in_a_circle_or_a_long_chain_are_an_error() {
    let serialized =
        |references: &[(&str, &str)]| try_parse(Format::Protobuf, "import '0';", references)?.formatted("serialized");
    assert_says(serialized(&[("0", "import '1';"), ("1", "import '0';")]), "circle");
    let files: Vec<_> = (0..900).map(|at| (at.to_string(), format!("import '{}';", at + 1))).collect();
    let files: Vec<_> = files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    assert_says(serialized(&files), "nested deeper");
    assert!(serialized(&files[..MAX_DEPTH - 1]).is_ok());
}
