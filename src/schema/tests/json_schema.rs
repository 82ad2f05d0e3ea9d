use super::*;

fn json(text: &str) -> Schema {
    parse(Format::Json, text)
}

#[test]
fn the_canonical_text_keeps_order_and_digits() {
    let schema = json("{ 'z': [1.50, 1e3, 0.0000001, 12e-1, 123456789012345678901234567890], 'a': '\\u00e9\\/' }");
    let numbers = "'z':[1.50,1E+3,1E-7,1.2,123456789012345678901234567890]";
    assert_eq!(schema.canonical(), quotes(&format!("{{{numbers},'a':'é/'}}")));
    assert_eq!(schema.normalized().unwrap(), quotes(&format!("{{'a':'é/',{numbers}}}")));
}

#[test]
fn invalid_schemas_are_refused() {
    for text in
        ["[]", "{'type':'text'}", "{'required':'a'}", "{'properties':{'a':1}}", "{'pattern':'('}", "{'$ref':'#/a'}"]
    {
        assert!(matches!(try_parse(Format::Json, text, &[]), Err(SchemaError::Invalid(_))), "{text}");
    }
}

#[test]
fn an_address_is_never_opened() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = format!("http://{}/a.json", listener.local_addr().unwrap());
    let text = format!("{{'$schema':'{address}','$ref':'{address}'}}");
    assert_says(try_parse(Format::Json, &text, &[]), "fetches nothing");
    let stored = Schema::parse(Format::Json, &quotes(&text), &[], Origin::Stored).unwrap();
    assert_says(stored.validate(b"1"), "fetches nothing");
    assert_eq!(try_parse(Format::Json, &text, &[(&address, "{'type':'integer'}")]).unwrap().validate(b"1"), Ok(()));
    assert!(listener.accept().is_err());
}

#[test]
fn a_typed_constant_can_become_nullable() {
    let modern = |body: &str| json(&format!("{{'$schema':'https://json-schema.org/draft/2020-12/schema',{body}}}"));
    let nullable = modern("'anyOf':[{'type':'string','const':'tea'},{'type':'null'}]");

    assert!(messages(&modern("'type':'string','const':'tea'"), &nullable).is_empty());
    assert!(!messages(&modern("'type':'string','const':'coffee'"), &nullable).is_empty());
}

#[test]
fn changes_get_confluents_verdicts() {
    check_changes(
        "{'type':'integer'} => {'type':['null','number']} =>
        {'type':'number'} => {'type':'integer'} => TYPE_NARROWED
        {'type':['null','string']} => {'type':'string'} => TYPE_CHANGED
        {'maxLength':5,'minLength':2} => {'maxLength':4,'minLength':1} => MAX_LENGTH_DECREASED
        {'multipleOf':0.3} => {'multipleOf':0.1} =>
        {'multipleOf':2} => {'multipleOf':4,'minimum':0} => MINIMUM_ADDED MULTIPLE_OF_EXPANDED
        {'type':'string','enum':['a']} => {'type':'string'} =>
        {'enum':[1,2]} => {'enum':[2]} => ENUM_ARRAY_NARROWED
        {'type':'object'} => {'properties':{'a':{'type':'null'}}} => PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL
        {'properties':{'a':{'type':'null'}}} => {'type':'object'} =>
        {CLOSED} => {CLOSED,'properties':{'a':{'default':1}},'required':['a']} =>
        {CLOSED} => {CLOSED,'properties':{'a':{}},'required':['a']} => REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL
        {CLOSED,'properties':{'a':{}}} => {CLOSED} => PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL
        {CLOSED,'properties':{'ab':{}}} => {CLOSED,'patternProperties':{'^a':{}}} =>
        {'type':'object'} => {CLOSED} => ADDITIONAL_PROPERTIES_REMOVED
        {'dependencies':{'a':['b']}} => {'dependencies':{'a':['b','c']}} => DEPENDENCY_ARRAY_EXTENDED
        {'items':[{}]} => {'items':[{},{'type':'null'}]} => ITEM_ADDED_TO_OPEN_CONTENT_MODEL
        {'anyOf':[{'maximum':1},{'maximum':9}]} => {'anyOf':[{'maximum':9},{'maximum':1}]} =>
        {'oneOf':[{'const':1},{'const':2}]} => {'oneOf':[{'const':2}]} => SUM_TYPE_NARROWED
        {'allOf':[{'const':1}]} => {'allOf':[{'const':1},{'const':1}]} =>
        {'not':{'type':'integer'}} => {'not':{'type':'number'}} => NOT_TYPE_EXTENDED
        {'items':{'$ref':'#'}} => {'items':{'$ref':'#'},'uniqueItems':true} => UNIQUE_ITEMS_ADDED",
        |text| json(&text.replace("CLOSED", "'additionalProperties':false")),
    );
}

#[test]
fn the_lenient_policy_allows_a_new_optional_property() {
    let old = json("{'type':'object'}");
    let count = |text| json(text).incompatibilities(&old, Direction::Backward, Policy::Lenient).unwrap().len();
    assert_eq!(count("{'properties':{'a':{'type':'null'}}}"), 0);
    assert_eq!(count("{'properties':{'a':{'type':'null'}},'required':['a']}"), 1);
}

#[test]
fn a_change_in_a_reference_is_found_with_its_path() {
    let [old, new] = ["string", "null"].map(|kind| {
        let common = format!("{{'$defs':{{'id':{{'$ref':'#/$defs/inner'}},'inner':{{'type':'{kind}'}}}}}}");
        try_parse(Format::Json, "{'properties':{'id':{'$ref':'./common.json#/$defs/id'}}}", &[("common.json", &common)])
            .unwrap()
    });
    assert!(messages(&old, &new)[0].contains("'#/properties/id', the new schema has null"));
}

#[test]
fn errors_in_values_name_the_field() {
    let schema = json(
        "{'$schema':'https://json-schema.org/draft/2020-12/schema','unevaluatedProperties':false,'required':['n'],
          'allOf':[{'properties':{'n':{'minimum':1},'code':{'pattern':'^[A-Z]+$'}}}],
          'properties':{'more':{'oneOf':[{'type':'null'},{'type':'array','items':{'$ref':'#'}}]}}}",
    );
    let encode = |text| schema.encode(&quotes(text), None);
    let exact = "{'n':123456789012345678901234567890,'code':'AB','more':null}";
    assert_eq!(schema.decode(&encode(exact).unwrap()).unwrap(), quotes(exact));
    assert_says(encode("{'n':1,'more':[{'n':0}]}"), "'more[0].n': the value is less than");
    assert_says(encode("{'n':1,'code':'ab'}"), "'code': the value does not match");
    assert_says(encode("{'n':1,'other':1}"), "'other': the schema does not allow it");
    assert_says(encode("{}"), "'n': it is required");
    assert_says(schema.validate(b"{"), "not JSON");
}
