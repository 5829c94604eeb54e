//! Which arguments and type parameters the error of `once` names.

use super::*;

/// `arguments` follow the key's placeholders after a semicolon.
fn errors(key: &str, item: &str) -> Vec<String> {
    let (key, arguments) = key.split_once(';').unwrap_or((key, ""));
    let key = key.replace(' ', ">:<");
    let attribute =
        format!("key = \"a:<{key}>\", once = \"1h\", on_interrupted = \"run\", {arguments}");
    let mut errors = Vec::new();
    let args = Args::parse(attribute.parse().unwrap(), &mut errors);
    let function = Function::read(item.parse().unwrap()).unwrap();
    let plan = crate::decide::plan(&args, &function, &mut errors);
    errors.extend(plan.into_iter().flat_map(|plan| plan.mistakes));
    errors.iter().map(ToString::to_string).collect()
}

fn error(key: &str, parameters: &str) -> String {
    errors(key, &format!("async fn f({parameters}) -> R {{}}")).concat()
}

fn list_names(error: &str) -> String {
    let names = error.split(':').next().unwrap();
    let names = names.trim_start_matches("`once` doesn't account for ");
    names.replace(['`', ','], "").replace(" and", "")
}

/// Each case has the names that the error lists.
fn assert_missing(cases: &[(&str, &str, &str)]) {
    for (key, parameters, expected) in cases {
        let error = error(key, parameters);
        assert_eq!(list_names(&error), *expected, "{key}: {parameters}");
    }
}

#[test]
fn every_argument_counts_whatever_its_type_or_name() {
    assert_missing(&[
        ("id", "user: &AuthUser, id: u64, sum: Money", "user sum"),
        ("id", "id: u64, dry: bool, log: &mut Vec<u8>", "dry log"),
        ("id", "id: u64, _user: User, __x: u8, N: u8", "_user __x N"),
        ("id", "id: u64, __arg1: u8", "__arg1"),
        ("id", "id: u64, Payload(order): Payload<Order>", "order"),
        ("id", "Path((user, id)): Path<(String, u64)>", "user"),
        ("id", "Json(Order { id, items, .. }): Json<Order>", "items"),
        ("id", "id: u64, #[cfg(unix)] r#type: u8", "type"),
        ("id", "id: u64, _: u64, Admin: Admin, (): ()", ""),
        ("id; when = !dry", "id: u64, dry: bool", "dry"),
    ]);
}

#[test]
fn a_key_only_covers_what_it_has_in_full() {
    assert_missing(&[
        ("order r#type", "order: Order, r#type: u8", ""),
        ("order.id", "order: &Order", "order"),
        ("order.id()", "order: &Order", "order"),
        ("id.0", "id: BoletoId", "id"),
        ("id; with(id = id_of(&order))", "order: Order", "order"),
        ("sku; with(sku = sku.trim())", "sku: &str", "sku"),
        ("id; with(id = a.id)", "a: A, id: u64", "a id"),
        ("p.0 p.1", "p: &(u64, u64)", ""),
        ("p.0 p.1", "p: web::Path<(u64, u64)>", ""),
        ("p.0.0 p.0.1", "p: Path<(u64, u64)>", ""),
        ("p.0 p.1", "Path(p): Path<(u64, u64)>", ""),
        ("p.0 p.1.0 p.1.1", "p: (u64, (u8, u8))", ""),
        ("p.0", "p: Path<(u64, u64)>", "p"),
        ("p.0.id p.1", "p: (Order, u64)", "p"),
        ("p.0 p.1", "p: Signed<(u64, u64)>", "p"),
    ]);
}

#[test]
fn a_fingerprint_only_covers_what_it_reads() {
    for (arguments, expected) in [
        ("fingerprint = &memo", "sum"),
        ("fingerprint = \"<memo>\"", "sum"),
        ("fingerprint = \"<memo>:<sum.cents>\"", ""),
        ("fingerprint = (sum.cents, memo.len())", ""),
        ("fingerprint = format!(\"{sum:?}{memo}\")", ""),
        ("fingerprint = (memo.sum, memo.sum())", "sum"),
        ("fingerprint = (sum::of(memo), Memo::sum, sum!())", "sum"),
        ("fingerprint = Print { sum: memo }", "sum"),
        ("fingerprint = memo.map(|sum| sum.cents)", "sum"),
        ("fingerprint = (memo.map(|sum| sum.cents), sum)", ""),
        ("fingerprint = memo.map(|it| it * sum)", ""),
        (
            "fingerprint = match memo { Some(sum) => sum.0, None => 0 }",
            "sum",
        ),
        (
            "fingerprint = match memo { Some(it) => it.0, None => sum.0 }",
            "",
        ),
        (
            "fingerprint = match sum { Some(sum) => sum.0, None => memo.0 }",
            "",
        ),
        (
            "fingerprint = if let Some(sum) = memo { sum } else { 0 }",
            "sum",
        ),
        (
            "fingerprint = if let Some(sum) = sum { sum } else { memo }",
            "",
        ),
        ("fingerprint = { let sum = memo.len(); sum }", "sum"),
        ("fingerprint = &memo[..sum]", ""),
        ("with(a = sum.0, b = a + 1), fingerprint = (b, memo)", ""),
        ("with(sum = memo.len()), fingerprint = sum", "sum"),
        ("fingerprint = sum, fingerprint_extra(memo)", ""),
        (
            "fingerprint = \"<memo>\", fingerprint_extra(a = sum.coupon)",
            "",
        ),
        (
            "fingerprint = memo, fingerprint_extra(a), with(a = sum.0)",
            "",
        ),
        ("fingerprint = memo, fingerprint_extra(sum = memo.0)", "sum"),
        ("fingerprint = false", ""),
        ("fingerprint = sum, ignore(memo)", ""),
        ("ignore(memo)", "sum"),
    ] {
        let key = format!("id; {arguments}");
        assert_missing(&[(&key, "id: u64, sum: Money, memo: String", expected)]);
    }
}

/// Each fingerprint reads `memo`.
fn assert_sum_is(expected: &str, fingerprints: &[&str]) {
    for fingerprint in fingerprints {
        let key = format!("id; fingerprint = {fingerprint}");
        assert_missing(&[(&key, "id: u64, sum: Money, memo: String", expected)]);
    }
}

#[test]
fn braces_only_read_where_they_are_formatted() {
    assert_sum_is(
        "sum",
        &[
            r#"(memo, "{sum}".to_string())"#,
            r#"(memo, &"{sum}")"#,
            r#"json!({ "memo": memo, "sum": "{sum}" })"#,
            r#"format!("{{sum}}:{memo}")"#,
            r#"format!("{memo}:{sum}", sum = memo.len())"#,
            r#"format!("{memo}:{}", "{sum}")"#,
            r#"format!("{memo:sum$}")"#,
            r#"format!("{memo:{<9}sum}}")"#,
            r#"{ println!("{sum}"); memo }"#,
            r#"(memo, a), with(a = "{sum}".to_owned())"#,
        ],
    );
    assert_sum_is(
        "",
        &[
            r#"std::format!("{{{sum}}}:{memo:>9}")"#,
            r##"format!(r#"{sum:?} "{memo }""#,)"##,
            r#"format!("{}:{memo}", sum == 1)"#,
            r#"format!("{sum}:{memo}", sum = sum.cents)"#,
            r#"format!(concat!("{}", "{}"), sum, memo)"#,
            r#"{ let mut s = String::new(); write!(s, "{sum}{memo}").unwrap(); s }"#,
        ],
    );
}

#[test]
fn a_binding_hides_an_argument_only_in_its_scope() {
    assert_sum_is(
        "sum",
        &[
            "{ let mut n = 0; for sum in memo.bytes() { n += sum } n }",
            "{ while let Some(sum) = memo.pop() { add(sum) } }",
            "{ let Some(sum) = memo else { return 0 }; sum }",
            "{ let sum; sum = memo; sum }",
            "{ fn of(sum: u8) -> u8 { sum } of(memo) }",
            "match memo { Some(sum) if sum > 0 => sum, _ => 0 }",
            "matches!(memo, Some(sum) if sum > 0)",
            "if let Some(sum) = memo && sum > 0 { 1 } else { 0 }",
            r#"memo.map(|sum| format!("{sum}"))"#,
        ],
    );
    assert_sum_is(
        "",
        &[
            "{ for sum in sum.parts() { add(sum) } memo }",
            "{ for sum in memo.bytes() { add(sum) } sum }",
            "if let Some(sum) = memo { sum } else { sum }",
            "match memo { Some(sum) => sum, None => sum }",
            "match memo { Some(it) if it == sum => 1, _ => 0 }",
            "{ let a = if memo { sum } else { 0 }; let sum = a; sum }",
        ],
    );
}

#[test]
fn only_an_expression_or_a_known_macro_reads() {
    assert_sum_is(
        "sum",
        &[
            "(memo, stringify!(sum))",
            "(memo, digest!(sum))",
            "(memo as sum, of::<sum>())",
            "'sum: { break 'sum memo }",
        ],
    );
    assert_sum_is(
        "",
        &[
            "vec![sum, memo]",
            "vec![sum; memo.len()]",
            "(matches!(sum, Usd | Eur,), memo)",
            r#"serde_json::json!({ "a": [null, { "b": sum.cents }], memo: true })"#,
            "Print { sum, ..*memo }",
            "(-(sum.0 as i64), memo.parse()?)",
        ],
    );
    let error = error("id; fingerprint = digest!(sum)", "id: u64, sum: u8, to: u8");
    assert!(error.contains("names `sum`, but not as a value"), "{error}");
}

#[test]
fn data_of_a_reference_belongs_to_the_request() {
    assert_missing(&[
        ("id", "id: u64, Data(user): Data<&User>", "user"),
        ("id", "id: u64, user: web::Data<&'a Arc<User>>", "user"),
        ("id", "id: u64, a: Data<Bank>, b: State<&'static App>", ""),
    ]);
}

#[test]
fn state_is_exempt_unless_the_key_reads_it() {
    let state = "&self, State(app): State<App>, data: web::Data<D>, db: &PgPool, id: u64";
    assert_missing(&[
        ("id", state, ""),
        ("id self.tenant app.tenant", state, "self app"),
        ("id n; with(m = data.n, n = m + db.n)", state, "data db"),
        ("id n; with(n = tenant!(self))", state, "self"),
        ("id self.tenant; ignore(self)", state, ""),
        ("id self.id; fingerprint = self.cents", state, ""),
        ("id", "id: u64, a: State, b: Data<'_>, c: CarPool", "a b c"),
    ]);
}

#[test]
fn a_resource_is_exempt_only_as_a_whole() {
    assert_missing(&[
        ("id; manager = &locks", "id: u64, locks: L", ""),
        ("id; manager = &mut *(locks)", "id: u64, locks: L", ""),
        ("id; manager = app.locks", "id: u64, app: App", "app"),
        ("id; manager = of(user)", "id: u64, user: User", "user"),
    ]);
}

#[test]
fn an_unknown_name_in_ignore_is_the_only_error() {
    for (arguments, expected) in [
        ("ignore(bnak)", "`bnak`; did you mean `bank`?"),
        ("ignore(self)", "`self`; remove it from `ignore`"),
        ("ignore(x), fingerprint = false", "remove it from `ignore`"),
        ("ignore(bank.url)", "`ignore(bank)`"),
        ("ignore = bank", "`ignore(bank)`"),
        ("skip(bank)", "`ignore(bank)`"),
    ] {
        let error = error(&format!("id; {arguments}"), "id: u64, bank: &Bank");
        assert!(error.ends_with(expected), "{arguments}: {error}");
    }
}

#[test]
fn a_pattern_below_async_trait_needs_a_name_but_a_wildcard_does_not() {
    let method = |binding: &str| {
        format!(
            "fn f(id: u64, __arg1: P) -> Pin<Box<dyn Future<Output = R>>> {{ \
             Box::pin(async move {{ let id = id; {binding} pay() }}) }}"
        )
    };
    assert_eq!(errors("id", &method("let __arg1 = __arg1;")), [""; 0]);
    let pattern = method("let (a, b) = { let __arg1 = __arg1; __arg1 };");
    for key in ["id", "id; ignore(a, b)"] {
        let errors = errors(key, &pattern);
        assert!(errors.len() == 1 && errors[0].contains("a plain name"));
    }
    assert_eq!(errors("id; fingerprint = false", &pattern), [""; 0]);
}

#[test]
fn the_error_offers_no_opt_out_and_no_change_of_a_running_fingerprint() {
    let parameters = "id: u64, cents: u64, user: User";
    let first = error("id", parameters);
    let changed = error("id; fingerprint = cents", parameters);
    // These functions have "run".
    assert!(first.contains("its marks are resolved"), "{first}");
    assert!(
        changed.contains("don't change its fingerprint"),
        "{changed}"
    );
    assert!(changed.contains("`fingerprint_extra(…)`"), "{changed}");
    assert!(!(first + &changed).contains("fingerprint ="));
}

#[test]
fn nothing_under_cfg_is_a_read() {
    assert_sum_is(
        "sum",
        &[
            "(memo, #[cfg(a)] sum)",
            "(memo, #[allow(unused)] #[cfg(not(a))] &sum.cents)",
            "(memo, #[cfg_attr(a, cfg(b))] 1 + sum)",
            "vec![memo, #[cfg(a)] sum]",
            "of(memo, #[cfg(a)] sum)",
            "Print { memo, #[cfg(a)] sum }",
            "Print { memo, #[cfg(a)] cents: sum.cents }",
            "match memo { #[cfg(a)] Some(_) => sum, _ => 0 }",
            "match memo { _ if cfg!(a) => sum, _ => 0 }",
            "{ let n = 0; #[cfg(a)] let n = sum; (memo, n) }",
            "{ #[cfg(a)] let sum = 0; (memo, sum) }",
            "{ #[cfg(a)] { memo.push(sum); } memo }",
            "{ { #![cfg(a)] memo.push(sum); } memo }",
            r#"{ #[cfg(a)] write!(memo, "{sum}"); memo }"#,
            "(memo, if cfg!(a) { sum } else { 0 })",
            "(memo, cfg!(a).then_some(sum))",
            "(memo, !std::cfg!(a) && sum > 0)",
            "(memo, a), with(a = [#[cfg(a)] sum])",
            "memo, fingerprint_extra(a = cfg!(a).then(|| sum))",
        ],
    );
    assert_sum_is(
        "",
        &[
            "(memo, #[allow(unused)] sum)",
            "(memo, #[cfg(a)] 1, sum)",
            "(memo, cfg!(a), sum)",
            "{ #[cfg(a)] log(); (memo, sum) }",
            "Print { #[cfg(a)] id, memo, sum }",
            "if memo.cfg != 0 { sum } else { -sum }",
        ],
    );
    assert_missing(&[("n; with(n = [#[cfg(a)] self.n])", "&self", "self")]);
}

/// Each case has the attribute's arguments, and the names that the error lists.
fn assert_generic(parameters: &str, cases: &[(&str, &str)]) {
    let item = format!("async fn f<'a, C, T, const N: u8>({parameters}) -> R<T> {{}}");
    for (key, expected) in cases {
        let error = errors(key, &item).concat();
        assert_eq!(list_names(&error), *expected, "{key}: {parameters}");
    }
}

#[test]
fn a_type_parameter_counts_if_the_key_or_the_fingerprint_reads_its_argument() {
    for ty in ["C", "&'a [Money<C>]", "C::Amount", "impl Into<Money<C>>"] {
        assert_generic(
            &format!("id: u64, sum: {ty}"),
            &[
                ("id; fingerprint = sum", "C"),
                ("id; fingerprint = \"<sum.cents>\"", "C"),
                ("id; fingerprint = id, fingerprint_extra(sum)", "C"),
                ("id; fingerprint = a, with(a = sum.0)", "C"),
                ("id; fingerprint = digest!(sum), ignore(sum)", "C"),
                ("id sum", "C"),
                ("id sum.id", "sum C"),
                ("id", "sum"),
                ("id; ignore(sum)", ""),
                ("id sum; fingerprint = false", ""),
            ],
        );
    }
    assert_generic("Tagged(id): Tagged<u64, C>, to: T", &[("id to", "C T")]);
    assert_generic("id: impl Id, to: &'a Fixed<N, Self>", &[("id to", "")]);
    assert_generic("id: u64, State(app): State<App<C>>", &[("id", "")]);
}

#[test]
fn a_type_parameter_is_accounted_for_by_its_constant_or_by_ignore() {
    assert_generic(
        "id: u64, sum: Money<C>",
        &[
            ("id; fingerprint = (sum, C::CODE)", ""),
            ("id; fingerprint = (sum, C::code())", ""),
            ("id; fingerprint = (sum, <C>::CODE.to_owned())", ""),
            ("id; fingerprint = of(sum, <C as Currency>::CODE)", ""),
            ("id; fingerprint = format!(\"{sum}{}\", C::CODE)", ""),
            ("id; fingerprint = sum, fingerprint_extra(a = C::EXTRA)", ""),
            ("id code; with(code = C::CODE), fingerprint = sum", ""),
            ("id; fingerprint = sum, ignore(C)", ""),
            ("id; fingerprint = sum, ignore(T)", "C"),
            ("id; fingerprint = (sum, T::CODE, other::C::CODE)", "C"),
            ("id; fingerprint = (sum, PhantomData::<C>)", "C"),
            ("id; fingerprint = (sum, type_name::<C>())", "C"),
            ("id; fingerprint = C::round(sum)", "C"),
            ("id; fingerprint = sum.map(C::into)", "C"),
            ("id; fingerprint = (sum, C::default())", "C"),
            ("id; fingerprint = Money::<C>::cents(sum)", "C"),
            ("id; fingerprint = (sum, #[cfg(a)] C::CODE)", "C"),
            ("id; fingerprint = (sum, stringify!(C::CODE))", "C"),
        ],
    );
}
