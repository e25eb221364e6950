//! The settings of the `cjson` library. They apply to one run of a script.

use std::cell::RefCell;
use std::rc::Rc;

use mlua::{Lua, MultiValue, Table, Value, Variadic};

/// The default and the upper limit of the nesting depth.
const DEPTH_MAX: usize = 1000;

/// The upper limit of `sparse_ratio` and `sparse_from`.
const SPARSE_MAX: usize = 1 << 30;

/// How to encode NaN and infinity, which JSON cannot represent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InvalidNumbers {
    Refuse,
    Write,
    Null,
}

pub(super) struct JsonSettings {
    /// Whether a sparse list is converted to an object instead of rejected. A list is sparse if its length exceeds both
    /// `sparse_from` and `sparse_ratio` times the number of its elements.
    pub(super) converts_sparse: bool,
    pub(super) sparse_ratio: usize,
    pub(super) sparse_from: usize,
    pub(super) encode_depth_max: usize,
    pub(super) decode_depth_max: usize,
    /// The number of significant digits.
    pub(super) digits: usize,
    pub(super) invalid_numbers: InvalidNumbers,
    /// Whether numbers such as `NaN`, `+1`, `01` and `0x1F` are decoded.
    pub(super) decodes_invalid_numbers: bool,
    /// Has no effect. Scripts can only set it and read it back.
    keeps_buffer: bool,
    /// Whether decoded lists get `list_mark` as their metatable, so that empty ones are encoded as lists again.
    pub(super) marks_lists: bool,
    pub(super) list_mark: Table,
}

impl JsonSettings {
    pub(super) fn new(lua: &Lua) -> mlua::Result<Self> {
        Ok(Self {
            converts_sparse: false,
            sparse_ratio: 2,
            sparse_from: 10,
            encode_depth_max: DEPTH_MAX,
            decode_depth_max: DEPTH_MAX,
            digits: 14,
            invalid_numbers: InvalidNumbers::Refuse,
            decodes_invalid_numbers: true,
            keeps_buffer: true,
            marks_lists: false,
            list_mark: lua.create_table()?,
        })
    }
}

/// Updates a boolean setting if an argument is given. Returns the current value.
fn switch(setting: &mut bool, argument: Option<&Value>) -> mlua::Result<Value> {
    match argument {
        None | Some(Value::Nil) => {}
        Some(Value::Boolean(is_on)) => *setting = *is_on,
        Some(Value::String(text)) if text.as_bytes()[..] == *b"on" => *setting = true,
        Some(Value::String(text)) if text.as_bytes()[..] == *b"off" => *setting = false,
        Some(_) => return Err(mlua::Error::runtime("bad argument (boolean expected)")),
    }
    Ok(Value::Boolean(*setting))
}

/// Updates a numeric setting if an argument is given. Returns the current value.
fn number(setting: &mut usize, argument: Option<&Value>, min: usize, max: usize) -> mlua::Result<Value> {
    let requested = match argument {
        None | Some(Value::Nil) => None,
        Some(Value::Integer(number)) => Some(usize::try_from(*number).ok()),
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked")]
        Some(Value::Number(number)) if (0.0..1e9).contains(number) => Some(Some(*number as usize)),
        Some(_) => Some(None),
    };
    if let Some(requested) = requested {
        let refused =
            || mlua::Error::runtime(format!("bad argument (expected integer between {min} and {max})"));
        *setting = requested.filter(|number| (min..=max).contains(number)).ok_or_else(refused)?;
    }
    #[expect(clippy::cast_precision_loss, reason = "all Lua 5.1 numbers are f64")]
    Ok(Value::Number(*setting as f64))
}

fn invalid_numbers(lua: &Lua, setting: &mut InvalidNumbers, argument: Option<&Value>) -> mlua::Result<Value> {
    match argument {
        Some(Value::String(text)) if text.as_bytes()[..] == *b"null" => *setting = InvalidNumbers::Null,
        None | Some(Value::Nil) => {}
        argument => {
            let mut writes = false;
            switch(&mut writes, argument)?;
            *setting = if writes { InvalidNumbers::Write } else { InvalidNumbers::Refuse };
        }
    }
    Ok(match setting {
        InvalidNumbers::Refuse => Value::Boolean(false),
        InvalidNumbers::Write => Value::Boolean(true),
        InvalidNumbers::Null => Value::String(lua.create_string("null")?),
    })
}

type Setter = fn(&Lua, &mut JsonSettings, &[Value]) -> mlua::Result<Vec<Value>>;

/// The functions that change settings. Each returns the current values.
const SETTERS: [(&str, Setter); 8] = [
    ("encode_sparse_array", |_, settings, arguments| {
        Ok(vec![
            switch(&mut settings.converts_sparse, arguments.first())?,
            number(&mut settings.sparse_ratio, arguments.get(1), 0, SPARSE_MAX)?,
            number(&mut settings.sparse_from, arguments.get(2), 0, SPARSE_MAX)?,
        ])
    }),
    ("encode_max_depth", |_, settings, arguments| {
        Ok(vec![number(&mut settings.encode_depth_max, arguments.first(), 1, DEPTH_MAX)?])
    }),
    ("decode_max_depth", |_, settings, arguments| {
        Ok(vec![number(&mut settings.decode_depth_max, arguments.first(), 1, DEPTH_MAX)?])
    }),
    ("encode_number_precision", |_, settings, arguments| {
        Ok(vec![number(&mut settings.digits, arguments.first(), 1, 17)?])
    }),
    ("encode_keep_buffer", |_, settings, arguments| {
        Ok(vec![switch(&mut settings.keeps_buffer, arguments.first())?])
    }),
    ("encode_invalid_numbers", |lua, settings, arguments| {
        Ok(vec![invalid_numbers(lua, &mut settings.invalid_numbers, arguments.first())?])
    }),
    ("decode_invalid_numbers", |_, settings, arguments| {
        Ok(vec![switch(&mut settings.decodes_invalid_numbers, arguments.first())?])
    }),
    ("decode_array_with_array_mt", |_, settings, arguments| {
        Ok(vec![switch(&mut settings.marks_lists, arguments.first())?])
    }),
];

pub(super) fn add_setters(
    lua: &Lua,
    library: &Table,
    settings: &Rc<RefCell<JsonSettings>>,
) -> mlua::Result<()> {
    for (name, set) in SETTERS {
        let settings = Rc::clone(settings);
        let function = lua.create_function(move |lua, arguments: Variadic<Value>| {
            set(lua, &mut settings.borrow_mut(), &arguments).map(MultiValue::from_iter)
        })?;
        library.raw_set(name, function)?;
    }
    Ok(())
}
