use bytes::Bytes;

use super::{Symbol, Text};

/// A value of any AMQP type.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    Ubyte(u8),
    Ushort(u16),
    Uint(u32),
    Ulong(u64),
    Byte(i8),
    Short(i16),
    Int(i32),
    Long(i64),
    Float(f32),
    Double(f64),
    /// The encoded bytes, like those of the other decimal types.
    Decimal32([u8; 4]),
    Decimal64([u8; 8]),
    Decimal128([u8; 16]),
    Char(char),
    /// Milliseconds since 1970.
    Timestamp(i64),
    Uuid([u8; 16]),
    Binary(Bytes),
    String(Text),
    Symbol(Symbol),
    List(Vec<Value>),
    Map(Map),
    Array(Array),
    Described(Box<Described>),
}

impl Value {
    pub const fn string(text: &'static str) -> Self {
        Self::String(Text::from_static(text))
    }

    pub const fn symbol(text: &'static str) -> Self {
        Self::Symbol(Symbol::from_static(text))
    }

    pub fn as_text(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text.as_str()),
            Self::Symbol(symbol) => Some(symbol.as_str()),
            _ => None,
        }
    }

    /// The value of any integer type or timestamp. `None` if it does not fit into an `i64`.
    pub fn as_integer(&self) -> Option<i64> {
        match *self {
            Self::Ubyte(n) => Some(n.into()),
            Self::Ushort(n) => Some(n.into()),
            Self::Uint(n) => Some(n.into()),
            Self::Ulong(n) => i64::try_from(n).ok(),
            Self::Byte(n) => Some(n.into()),
            Self::Short(n) => Some(n.into()),
            Self::Int(n) => Some(n.into()),
            Self::Long(n) | Self::Timestamp(n) => Some(n),
            _ => None,
        }
    }

    /// Memory that the value uses in addition to its own size. Can be much more than its encoded size.
    pub(in crate::amqp) fn heap_bytes(&self) -> usize {
        match self {
            Self::Binary(bytes) => bytes.len(),
            Self::String(text) => text.as_str().len(),
            Self::Symbol(symbol) => symbol.as_str().len(),
            Self::List(values) => heap_bytes_of(values),
            Self::Map(map) => map.heap_bytes(),
            Self::Array(array) => heap_bytes_of(&array.0),
            Self::Described(described) => {
                size_of::<Described>()
                    + described.descriptor.heap_bytes()
                    + described.value.heap_bytes()
            }
            _ => 0,
        }
    }
}

fn heap_bytes_of(values: &[Value]) -> usize {
    values.iter().map(|value| size_of::<Value>() + value.heap_bytes()).sum()
}

/// A map. Keeps the order of the entries and may contain duplicate keys; [`Map::get`] returns the first one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Map(pub Vec<(Value, Value)>);

impl Map {
    /// Finds a string or symbol key.
    pub fn get(&self, key: &str) -> Option<&Value> {
        self.0.iter().find(|(k, _)| k.as_text() == Some(key)).map(|(_, value)| value)
    }

    /// Returns `None` if the value is not a string or symbol.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.get(key).and_then(Value::as_text)
    }

    /// Memory that the entries use.
    pub fn heap_bytes(&self) -> usize {
        self.0
            .iter()
            .map(|(key, value)| size_of::<(Value, Value)>() + key.heap_bytes() + value.heap_bytes())
            .sum()
    }

    /// Adds an entry with a symbol key.
    pub fn with(mut self, key: &'static str, value: Value) -> Self {
        self.0.push((Value::symbol(key), value));
        self
    }

    /// Adds an entry with a string key.
    pub fn with_string_key(mut self, key: &'static str, value: Value) -> Self {
        self.0.push((Value::string(key), value));
        self
    }
}

/// An array. All values have the same type.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Array(Vec<Value>);

impl Array {
    /// Returns `None` if the values have different types, or a described value contains another described value. All
    /// elements of an array share one constructor, which has at most one descriptor.
    pub fn new(values: Vec<Value>) -> Option<Self> {
        let uniform = values.windows(2).all(|pair| same_type(&pair[0], &pair[1]));
        (uniform && values.iter().all(can_share_constructor)).then_some(Self(values))
    }

    /// The caller must ensure that all values have the same type.
    pub(super) fn from_uniform(values: Vec<Value>) -> Self {
        Self(values)
    }

    pub fn symbols(symbols: impl IntoIterator<Item = Symbol>) -> Self {
        Self(symbols.into_iter().map(Value::Symbol).collect())
    }

    pub fn strings(texts: impl IntoIterator<Item = Text>) -> Self {
        Self(texts.into_iter().map(Value::String).collect())
    }

    pub fn values(&self) -> &[Value] {
        &self.0
    }

    pub fn into_values(self) -> Vec<Value> {
        self.0
    }
}

fn can_share_constructor(value: &Value) -> bool {
    match value {
        Value::Described(described) => !matches!(described.value, Value::Described(_)),
        _ => true,
    }
}

fn same_type(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Described(a), Value::Described(b)) => {
            a.descriptor == b.descriptor && same_type(&a.value, &b.value)
        }
        _ => std::mem::discriminant(a) == std::mem::discriminant(b),
    }
}

/// A described value (OASIS AMQP 1.0 1.2).
#[derive(Clone, Debug, PartialEq)]
pub struct Described {
    /// A ulong or a symbol; from some clients a binary value or a string.
    pub descriptor: Value,
    pub value: Value,
}
