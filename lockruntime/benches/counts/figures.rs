//! The figures of `counts` and their limits. The benchmark `lock` includes this file too.

/// A figure's row in the table of `lock`, its name, and its goal and gate if it has them.
pub(crate) type Figure = (&'static str, &'static str, Option<(f64, f64)>);

pub(crate) fn list() -> Vec<Figure> {
    let allocations = "allocations of an uncontended call";
    let one = "instructions of an uncontended call, one task";
    let many = "instructions of an uncontended call, 64 tasks";
    let server = "instructions of the server for a call";
    let once = "once, instructions of the client";
    let once_server = "once, instructions of the server";
    let limit = |goal, gate| Some((goal, gate));
    vec![
        (allocations, "allocations, raw commands", None),
        (allocations, "allocations, guard", None),
        (allocations, "allocations, attribute", limit(25.0, 27.0)),
        (allocations, "allocations, in memory", limit(13.0, 14.0)),
        (one, "instructions, raw commands, 1", None),
        (one, "instructions, guard, 1", None),
        (one, "instructions, attribute, 1", limit(38e3, 44.2e3)),
        (one, "instructions, Unix socket, 1", limit(40e3, 46.9e3)),
        (one, "instructions, in memory, 1", limit(17e3, 19.4e3)),
        (many, "instructions, raw commands, 64", None),
        (many, "instructions, guard, 64", None),
        (many, "instructions, attribute, 64", limit(32e3, 39.2e3)),
        (many, "instructions, Unix socket, 64", limit(32e3, 39.3e3)),
        (server, "instructions of the server, raw commands", None),
        (
            server,
            "instructions of the server, attribute",
            limit(105e3, 113.8e3),
        ),
        (
            server,
            "instructions of the server, 64 tasks",
            limit(59e3, 70.8e3),
        ),
        (
            server,
            "instructions of the server, 16 waiters",
            limit(285e3, 312e3),
        ),
        (once, "instructions, new key by hand, 1", None),
        (once, "instructions, new key, 1", limit(70e3, 81.5e3)),
        (once, "instructions, replay by hand, 1", None),
        (once, "instructions, replay, 1", limit(48e3, 57e3)),
        (
            once_server,
            "instructions of the server, new key by hand",
            None,
        ),
        (
            once_server,
            "instructions of the server, new key",
            limit(207e3, 234.5e3),
        ),
        (
            once_server,
            "instructions of the server, replay by hand",
            None,
        ),
        (
            once_server,
            "instructions of the server, replay",
            limit(48e3, 55.1e3),
        ),
    ]
}
