//! Reads Kubernetes' quantities.

/// The value of a Kubernetes quantity such as `10Gi`, `500M` or `1e9`, rounded up; `None` if it is invalid or negative. It is
/// exact, because Kubernetes returns a size in another form, such as `1181116006400m` for `1.1Gi`.
pub(crate) fn bytes(quantity: &str) -> Option<u128> {
    const BINARY: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
    const DECIMAL: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
    let (number, suffix) = quantity.split_at(quantity.find(char::is_alphabetic).unwrap_or(quantity.len()));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let (factor, exponent) = if let Some((power, _)) = (1..).zip(BINARY).find(|(_, unit)| *unit == suffix) {
        (1024_u128.pow(power), 0_i32)
    } else if let Some((power, _)) = (-3_i32..).zip(DECIMAL).find(|(_, unit)| *unit == suffix) {
        (1, 3 * power)
    } else {
        (1, suffix.strip_prefix(['e', 'E'])?.parse().ok()?)
    };
    let digits = format!("{whole}{fraction}").parse::<u128>().ok()?.checked_mul(factor)?;
    let exponent = exponent.checked_sub(i32::try_from(fraction.len()).ok()?)?;
    let scale = 10_u128.checked_pow(exponent.unsigned_abs())?;
    if exponent < 0 { Some(digits.div_ceil(scale)) } else { digits.checked_mul(scale) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_have_binary_and_decimal_suffixes() {
        for (quantity, expected) in [
            ("1Gi", Some(1 << 30)),
            ("1024Mi", Some(1 << 30)),
            ("2Ki", Some(2048)),
            ("1.5Gi", Some(3 << 29)),
            ("1G", Some(1_000_000_000)),
            ("1e9", Some(1_000_000_000)),
            ("1.1Gi", Some(1_181_116_007)),
            ("1181116006400m", Some(1_181_116_007)),
            ("4.07G", Some(4_070_000_000)),
            ("1E", Some(1_000_000_000_000_000_000)),
            ("1e99", None),
            ("3k", Some(3000)),
            ("12", Some(12)),
            ("", None),
            ("Gi", None),
            ("-1Gi", None),
            ("ten", None),
        ] {
            assert_eq!(bytes(quantity), expected, "{quantity:?}");
        }
    }
}
