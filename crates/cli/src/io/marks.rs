//! Keeps spreadsheets from running the cells of an exported table as formulas.
//!
//! Such a cell gets a mark in front, and a further column names it. So an import can tell the mark from a user's own
//! apostrophe, also in tables of earlier versions.

pub(crate) const MARK: char = '\'';

/// The column that has `key`, `value`, both or nothing.
pub(crate) const COLUMN: &str = "marked";

/// Whether a spreadsheet could run this text. A negative number is only a number.
pub(crate) fn is_formula(text: &str) -> bool {
    let is_digits = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    let is_number = text.strip_prefix('-').is_some_and(|number| number.splitn(2, '.').all(is_digits));
    let visible = text.trim_start_matches(|letter: char| letter.is_whitespace() || letter.is_control());
    text.starts_with(['\t', '\r'])
        || (visible.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']) && !is_number)
}

/// The text of a `cell` in the column `name`, if its row has `marked` in [`COLUMN`]. Some spreadsheets save it without
/// the mark.
pub(crate) fn unmarked<'a>(name: &str, cell: &'a str, marked: &str) -> &'a str {
    let is_marked = marked.split_whitespace().any(|word| name.starts_with(&word.to_lowercase()));
    cell.strip_prefix(MARK).filter(|_| is_marked).unwrap_or(cell)
}
