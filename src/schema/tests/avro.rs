use super::*;

fn avro(text: &str) -> Schema {
    parse(Format::Avro, text)
}

fn record(fields: &str) -> String {
    format!("{{'type':'record','name':'R','fields':[{fields}]}}")
}

#[test]
fn the_canonical_text_has_javas_order_and_numbers() {
    let schema = avro("{'z':1e7, 'aliases':['a.O','b.P'], /* note */ 'symbols':['X'], 'name':'a.E', 'type':'enum'}");
    let wanted = "{'type':'enum','name':'E','namespace':'a','symbols':['X'],'z':1.0E7,'aliases':['O','b.P']}";
    assert_eq!(schema.canonical(), quotes(wanted));
    assert_eq!(avro("{'type':'string'}").canonical(), "\"string\"");
}

#[test]
fn normalizing_sorts_properties_and_checks_defaults() {
    let schema = avro("{'type':'bytes','z':{'b':1,'a':2},'a':1,'precision':4,'logicalType':'decimal'}");
    let wanted = "{'type':'bytes','logicalType':'decimal','precision':4,'a':1,'z':{'a':2,'b':1}}";
    assert_eq!(schema.normalized().unwrap(), quotes(wanted));
    assert_says(avro(&record("{'name':'n','type':'int','default':'x'}")).normalized(), "default for field n");
}

#[test]
fn a_reference_stays_a_name_until_it_is_resolved() {
    let (text, id) =
        (record("{'name':'a','type':'Id'},{'name':'b','type':'Id'}"), "{'type':'fixed','name':'Id','size':1}");
    assert_says(try_parse(Format::Avro, &text, &[]), "'Id' is not defined");
    let schema = try_parse(Format::Avro, &text, &[("Id", id)]).unwrap();
    assert_eq!(schema.canonical(), quotes(&text));
    assert_eq!(schema.formatted("resolved").unwrap(), quotes(&text.replacen("'Id'", id, 1)));
}

#[test]
fn references_may_define_a_type_twice_only_if_its_bytes_mean_the_same() {
    let holder = |name: &str, doc: &str, [first, second]: [&str; 2]| {
        let fields = format!("{{'name':'{first}','type':'long'}},{{'name':'{second}','type':['null','Money']}}");
        let money = format!("{{'type':'record','name':'Money','doc':'{doc}','fields':[{fields}]}}");
        format!("{{'type':'record','name':'{name}','fields':[{{'name':'m','type':{money}}}]}}")
    };
    let text = record("{'name':'a','type':'A'},{'name':'b','type':'B'}");
    let with = |names| {
        let (a, b) = (holder("A", "old", ["units", "cents"]), holder("B", "new", names));
        try_parse(Format::Avro, &text, &[("A", &a), ("B", &b)])
    };
    assert!(with(["units", "cents"]).is_ok());
    assert_says(with(["cents", "units"]), "'Money' has two different definitions");
}

#[test]
fn invalid_schemas_are_refused_but_stored_names_are_not() {
    let bad_name = record("{'name':'a-b','type':'int'}");
    for (text, words) in [
        ("['int','int']", "twice"),
        ("['int',['null']]", "another union"),
        ("{'type':'array'}", "items"),
        ("{'type':'fixed','name':'F','size':-1}", "size"),
        ("{'type':'enum','name':'E','symbols':['A'],'default':'B'}", "default"),
        ("'int' x", "line 1, column 7"),
        (&bad_name, "a-b"),
    ] {
        assert_says(try_parse(Format::Avro, text, &[]), words);
    }
    assert!(Schema::parse(Format::Avro, &quotes(&bad_name), &[], Origin::Stored).is_ok());
}

#[test]
fn changes_follow_schema_resolution() {
    check_changes(
        "'int' => ['null','double'] =>
        'long' => 'int' => TYPE_MISMATCH
        ['null','int'] => ['int'] => MISSING_UNION_BRANCH
        {'type':'fixed','name':'a.F','size':1} => {'type':'fixed','name':'b.F','size':2} => FIXED_SIZE_MISMATCH
        {'type':'fixed','name':'F','size':1} => {'type':'fixed','name':'G','size':1} => NAME_MISMATCH
        {'type':'fixed','name':'F','size':1} => {'type':'fixed','name':'G','size':1,'aliases':['F']} =>
        {'type':'enum','name':'E','symbols':['A']} => {'type':'enum','name':'E','symbols':['B']} => MISSING_ENUM_SYMBOLS
        {'type':'enum','name':'E','symbols':['A']} => {'type':'enum','name':'E','symbols':['B'],'default':'B'} =>",
        avro,
    );
}

#[test]
fn a_message_names_the_field_and_the_reader() {
    let (old, new) = (avro(&record("{'name':'age','type':'int'}")), avro(&record("")));
    assert!(messages(&old, &new).is_empty());
    let found = new.incompatibilities(&old, Direction::Forward, Policy::Strict).unwrap();
    assert!(found[0].contains("'age' at path '/fields/0' has no default value in the old schema"), "{found:?}");
}

#[test]
fn values_keep_their_digits_and_errors_name_the_field() {
    let fields = "{'name':'n','type':['null','long']},{'name':'more','type':{'type':'array','items':'R'},'default':[]}";
    let schema = avro(&record(fields));
    let encode = |json| schema.encode(&quotes(json), None);
    assert_eq!(encode("{'n':-2}").unwrap(), [2, 3, 0]);
    let exact = "{'n':{'long':9007199254740993},'more':[{'n':null,'more':[]}]}";
    assert_eq!(schema.decode(&encode(exact).unwrap()).unwrap(), quotes(exact));
    assert_says(encode("{'n':1,'more':[{'n':1.5}]}"), "'more[0].n': expected null or long, found 1.5");
    assert_says(encode("{'n':1,'mor':[]}"), "'mor': the schema has no such field");
    assert_says(schema.validate(&[0, 2, 4]), "'more[0].n': the union has no branch number 2");
    assert_says(schema.validate(&[0, 0, 0]), "left");
    // A block with a negative count has its size too.
    assert_eq!(schema.validate(&[0, 1, 4, 0, 0, 0]), Ok(()));
    assert_eq!(avro("'bytes'").encode("\"aÿ\"", None).unwrap(), b"a\xff");
}

#[test]
fn a_union_prefers_the_branch_that_keeps_a_number() {
    for (branches, number, wanted) in [
        ("['null','float','long']", "16777217", "long"),
        ("['null','float','long']", "1073741800", "long"),
        ("['null','float','long']", "1073741824", "float"),
        ("['double','long']", "9007199254740993", "long"),
        ("['float','double']", "3.141592653589793", "double"),
        ("['float','double']", "3.14159265358979323846", "double"),
        ("['float','double']", "1e39", "double"),
        ("['float','double']", "0.10", "float"),
        ("['float','double']", "0", "float"),
        ("['float','double']", "{'float':16777217}", "float"),
        ("['null','float']", "16777217", "float"),
    ] {
        let schema = avro(branches);
        let shown = schema.decode(&schema.encode(&quotes(number), None).unwrap()).unwrap();
        assert!(shown.contains(wanted), "{number} in {branches} is {shown}");
    }
    let with_default = avro(&record("{'name':'n','type':['float','long'],'default':16777217}"));
    assert_eq!(with_default.encode("{}", None).unwrap()[0], 0);
}

#[test]
fn a_number_does_not_become_infinity() {
    assert_says(avro("'float'").encode("1e39", None), "expected float");
    assert_says(avro("'double'").encode("-1e999", None), "expected double");
    assert_eq!(avro("'float'").encode("3.4028235E38", None).unwrap(), f32::MAX.to_le_bytes());
    assert_eq!(avro("'float'").encode(&quotes("'Infinity'"), None).unwrap(), f32::INFINITY.to_le_bytes());
}
