//! The signatures of the CEL functions, for the type checker.

use super::types::Type;

/// One overload of a function: name, receiver (empty for a global function), arguments and result.
///
/// Each type is a letter: `a` any, `b` bool, `i` int, `u` uint, `d` double, `s` string, `y` bytes, `t` timestamp, `r` duration,
/// `l` list, `L` list of strings, `m` map, `o` optional, `O` optional of the argument, `e` and `E` the receiver's element or
/// value, `T` type, `q` quantity, `v` semantic version, `U` URL, `p` IP address, `c` CIDR, `n` named format.
type Overload = (&'static str, &'static str, &'static str, char);

const OVERLOADS: &[Overload] = &[
    ("size", "", "s", 'i'),
    ("size", "", "y", 'i'),
    ("size", "", "l", 'i'),
    ("size", "", "m", 'i'),
    ("size", "s", "", 'i'),
    ("size", "y", "", 'i'),
    ("size", "l", "", 'i'),
    ("size", "m", "", 'i'),
    ("contains", "s", "s", 'b'),
    ("startsWith", "s", "s", 'b'),
    ("endsWith", "s", "s", 'b'),
    ("matches", "s", "s", 'b'),
    ("matches", "", "ss", 'b'),
    ("int", "", "i", 'i'),
    ("int", "", "u", 'i'),
    ("int", "", "d", 'i'),
    ("int", "", "s", 'i'),
    ("int", "", "t", 'i'),
    ("uint", "", "i", 'u'),
    ("uint", "", "u", 'u'),
    ("uint", "", "d", 'u'),
    ("uint", "", "s", 'u'),
    ("double", "", "i", 'd'),
    ("double", "", "u", 'd'),
    ("double", "", "d", 'd'),
    ("double", "", "s", 'd'),
    ("string", "", "i", 's'),
    ("string", "", "u", 's'),
    ("string", "", "d", 's'),
    ("string", "", "s", 's'),
    ("string", "", "b", 's'),
    ("string", "", "y", 's'),
    ("string", "", "t", 's'),
    ("string", "", "r", 's'),
    ("string", "", "p", 's'),
    ("string", "", "c", 's'),
    ("bytes", "", "s", 'y'),
    ("bytes", "", "y", 'y'),
    ("timestamp", "", "s", 't'),
    ("timestamp", "", "t", 't'),
    ("timestamp", "", "i", 't'),
    ("duration", "", "s", 'r'),
    ("duration", "", "r", 'r'),
    ("dyn", "", "a", 'a'),
    ("type", "", "a", 'T'),
    ("getFullYear", "t", "", 'i'),
    ("getMonth", "t", "", 'i'),
    ("getDayOfYear", "t", "", 'i'),
    ("getDayOfMonth", "t", "", 'i'),
    ("getDate", "t", "", 'i'),
    ("getDayOfWeek", "t", "", 'i'),
    ("getHours", "t", "", 'i'),
    ("getMinutes", "t", "", 'i'),
    ("getSeconds", "t", "", 'i'),
    ("getMilliseconds", "t", "", 'i'),
    ("getHours", "r", "", 'i'),
    ("getMinutes", "r", "", 'i'),
    ("getSeconds", "r", "", 'i'),
    ("getMilliseconds", "r", "", 'i'),
    ("charAt", "s", "i", 's'),
    ("indexOf", "s", "s", 'i'),
    ("indexOf", "s", "si", 'i'),
    ("indexOf", "l", "a", 'i'),
    ("lastIndexOf", "s", "s", 'i'),
    ("lastIndexOf", "s", "si", 'i'),
    ("lastIndexOf", "l", "a", 'i'),
    ("lowerAscii", "s", "", 's'),
    ("upperAscii", "s", "", 's'),
    ("trim", "s", "", 's'),
    ("reverse", "s", "", 's'),
    ("replace", "s", "ss", 's'),
    ("replace", "s", "ssi", 's'),
    ("split", "s", "s", 'L'),
    ("split", "s", "si", 'L'),
    ("substring", "s", "i", 's'),
    ("substring", "s", "ii", 's'),
    ("join", "L", "", 's'),
    ("join", "L", "s", 's'),
    ("format", "s", "l", 's'),
    ("strings.quote", "", "s", 's'),
    ("isSorted", "l", "", 'b'),
    ("sum", "l", "", 'e'),
    ("min", "l", "", 'e'),
    ("max", "l", "", 'e'),
    ("first", "l", "", 'a'),
    ("last", "l", "", 'a'),
    ("distinct", "l", "", 'l'),
    ("flatten", "l", "", 'l'),
    ("flatten", "l", "i", 'l'),
    ("reverse", "l", "", 'l'),
    ("slice", "l", "ii", 'l'),
    ("sort", "l", "", 'l'),
    ("lists.range", "", "i", 'l'),
    ("sets.contains", "", "ll", 'b'),
    ("sets.intersects", "", "ll", 'b'),
    ("sets.equivalent", "", "ll", 'b'),
    ("find", "s", "s", 's'),
    ("findAll", "s", "s", 'L'),
    ("findAll", "s", "si", 'L'),
    ("url", "", "s", 'U'),
    ("isURL", "", "s", 'b'),
    ("getScheme", "U", "", 's'),
    ("getHost", "U", "", 's'),
    ("getHostname", "U", "", 's'),
    ("getPort", "U", "", 's'),
    ("getEscapedPath", "U", "", 's'),
    ("getQuery", "U", "", 'a'),
    ("quantity", "", "s", 'q'),
    ("isQuantity", "", "s", 'b'),
    ("sign", "q", "", 'i'),
    ("isInteger", "q", "", 'b'),
    ("asInteger", "q", "", 'i'),
    ("asApproximateFloat", "q", "", 'd'),
    ("add", "q", "q", 'q'),
    ("add", "q", "i", 'q'),
    ("sub", "q", "q", 'q'),
    ("sub", "q", "i", 'q'),
    ("isGreaterThan", "q", "q", 'b'),
    ("isLessThan", "q", "q", 'b'),
    ("compareTo", "q", "q", 'i'),
    ("isGreaterThan", "v", "v", 'b'),
    ("isLessThan", "v", "v", 'b'),
    ("compareTo", "v", "v", 'i'),
    ("semver", "", "s", 'v'),
    ("semver", "", "sb", 'v'),
    ("isSemver", "", "s", 'b'),
    ("isSemver", "", "sb", 'b'),
    ("major", "v", "", 'i'),
    ("minor", "v", "", 'i'),
    ("patch", "v", "", 'i'),
    ("ip", "", "s", 'p'),
    ("isIP", "", "s", 'b'),
    ("ip.isCanonical", "", "s", 'b'),
    ("family", "p", "", 'i'),
    ("isUnspecified", "p", "", 'b'),
    ("isLoopback", "p", "", 'b'),
    ("isLinkLocalMulticast", "p", "", 'b'),
    ("isLinkLocalUnicast", "p", "", 'b'),
    ("isGlobalUnicast", "p", "", 'b'),
    ("cidr", "", "s", 'c'),
    ("isCIDR", "", "s", 'b'),
    ("containsIP", "c", "s", 'b'),
    ("containsIP", "c", "p", 'b'),
    ("containsCIDR", "c", "s", 'b'),
    ("containsCIDR", "c", "c", 'b'),
    ("ip", "c", "", 'p'),
    ("masked", "c", "", 'c'),
    ("prefixLength", "c", "", 'i'),
    ("format.named", "", "s", 'a'),
    ("format.dns1123Label", "", "", 'n'),
    ("format.dns1123Subdomain", "", "", 'n'),
    ("format.dns1035Label", "", "", 'n'),
    ("format.qualifiedName", "", "", 'n'),
    ("format.dns1123LabelPrefix", "", "", 'n'),
    ("format.dns1123SubdomainPrefix", "", "", 'n'),
    ("format.dns1035LabelPrefix", "", "", 'n'),
    ("format.labelValue", "", "", 'n'),
    ("format.uri", "", "", 'n'),
    ("format.uuid", "", "", 'n'),
    ("format.byte", "", "", 'n'),
    ("format.date", "", "", 'n'),
    ("format.datetime", "", "", 'n'),
    ("validate", "n", "s", 'a'),
    ("optional.of", "", "a", 'O'),
    ("optional.none", "", "", 'o'),
    ("optional.ofNonZeroValue", "", "a", 'O'),
    ("hasValue", "o", "", 'b'),
    ("value", "o", "", 'E'),
    ("or", "o", "o", 'o'),
    ("orValue", "o", "a", 'E'),
    // The steps of an admission policy's `authorizer`.
    ("path", "m", "s", 'm'),
    ("group", "m", "s", 'm'),
    ("resource", "m", "s", 'm'),
    ("subresource", "m", "s", 'm'),
    ("namespace", "m", "s", 'm'),
    ("name", "m", "s", 'm'),
    ("fieldSelector", "m", "s", 'm'),
    ("labelSelector", "m", "s", 'm'),
    ("check", "m", "s", 'm'),
    ("serviceAccount", "m", "ss", 'm'),
    ("allowed", "m", "", 'b'),
    ("reason", "m", "", 's'),
    ("errored", "m", "", 'b'),
    ("error", "m", "", 's'),
];

/// The namespaces of qualified function names, such as `sets` in `sets.contains`.
pub(super) const NAMESPACES: [&str; 6] = ["sets", "lists", "strings", "ip", "format", "optional"];

/// Returns the result type of a call, `None` if no overload matches, or `Err` if the function does not exist.
pub(super) fn result_type<'p>(
    name: &str,
    target: Option<&Type<'p>>,
    args: &[Type<'p>],
) -> Result<Option<Type<'p>>, ()> {
    if !OVERLOADS.iter().any(|overload| overload.0 == name) {
        return Err(());
    }
    let fits = |overload: &&Overload| {
        let target_fits = match (overload.1.chars().next(), target) {
            (None, None) => true,
            (Some(letter), Some(target)) => accepts(letter, target),
            _ => false,
        };
        overload.0 == name
            && target_fits
            && overload.2.len() == args.len()
            && overload
                .2
                .chars()
                .zip(args)
                .all(|(letter, arg)| accepts(letter, arg))
    };
    let Some(overload) = OVERLOADS.iter().find(fits) else {
        return Ok(None);
    };
    Ok(Some(match overload.3 {
        'e' | 'E' => match target {
            Some(Type::List(of) | Type::Optional(of)) => (**of).clone(),
            _ => Type::Dyn,
        },
        'o' => target
            .cloned()
            .unwrap_or(Type::Optional(Box::new(Type::Dyn))),
        'O' => Type::Optional(Box::new(args.first().cloned().unwrap_or(Type::Dyn))),
        letter => letter_type(letter),
    }))
}

/// Returns the type that a letter of [`Overload`] stands for.
fn letter_type<'p>(letter: char) -> Type<'p> {
    match letter {
        'b' => Type::Bool,
        'i' => Type::Int,
        'u' => Type::Uint,
        'd' => Type::Double,
        's' => Type::String,
        'y' => Type::Bytes,
        't' => Type::Timestamp,
        'r' => Type::Duration,
        'l' => Type::List(Box::new(Type::Dyn)),
        'L' => Type::List(Box::new(Type::String)),
        'm' => Type::Map(Box::new(Type::Dyn)),
        'o' => Type::Optional(Box::new(Type::Dyn)),
        'T' => Type::Name,
        'q' => Type::Named("kubernetes.Quantity"),
        'v' => Type::Named("kubernetes.Semver"),
        'U' => Type::Named("kubernetes.URL"),
        'p' => Type::Named("net.IP"),
        'c' => Type::Named("net.CIDR"),
        'n' => Type::Named("kubernetes.NamedFormat"),
        _ => Type::Dyn,
    }
}

fn accepts(letter: char, type_: &Type<'_>) -> bool {
    match (letter, type_) {
        ('a', _) | ('m', Type::Object(..)) => true,
        (letter, type_) => letter_type(letter).is_compatible(type_),
    }
}
