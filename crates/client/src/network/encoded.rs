//! A protobuf message that is already encoded.
//!
//! connectrpc compiles each call anew for its message types, at about 30 kB of code each. All calls of [`super::Grpc`]
//! pass it this one type, so they share one copy. The traits here only hand the bytes through.

use buffa::encoding::Tag;
use buffa::view::OwnedView;
use buffa::{DecodeContext, DecodeError, DefaultInstance, EncodeSink, Message, MessageView, SizeCache};
use bytes::{Buf, Bytes};
use connectrpc::HasMessageView;
use serde::{Deserialize, Serialize};

/// A request. connectrpc requires the traits for JSON, which gRPC calls do not use.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Encoded {
    #[serde(skip)]
    pub(super) bytes: Bytes,
}

impl Message for Encoded {
    fn compute_size(&self, _: &mut SizeCache) -> u32 {
        u32::try_from(self.bytes.len()).unwrap_or(u32::MAX)
    }

    fn write_to(&self, _: &mut SizeCache, sink: &mut impl EncodeSink) {
        sink.put_slice(&self.bytes);
    }

    /// Saves a copy.
    fn encode_to_bytes(&self) -> Bytes {
        self.bytes.clone()
    }

    fn merge_field(&mut self, _: Tag, _: &mut impl Buf, _: DecodeContext<'_>) -> Result<(), DecodeError> {
        unreachable!("connectrpc decodes responses as views")
    }

    fn clear(&mut self) {
        self.bytes.clear();
    }
}

impl DefaultInstance for Encoded {
    fn default_instance() -> &'static Self {
        static EMPTY: Encoded = Encoded { bytes: Bytes::new() };
        &EMPTY
    }
}

/// A response: a view that decodes nothing.
pub(super) struct EncodedView<'a>(&'a [u8]);

impl<'a> MessageView<'a> for EncodedView<'a> {
    type Owned = Encoded;

    fn decode_view(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        Ok(Self(bytes))
    }

    fn merge_view_field(
        &mut self,
        _: Tag,
        _: &'a [u8],
        _: &'a [u8],
        _: DecodeContext<'_>,
    ) -> Result<&'a [u8], DecodeError> {
        unreachable!("`decode_view` reads no fields")
    }

    fn to_owned_message(&self) -> Result<Encoded, DecodeError> {
        Ok(Encoded { bytes: Bytes::copy_from_slice(self.0) })
    }
}

impl HasMessageView for Encoded {
    type View<'a> = EncodedView<'a>;
    /// Streams need a wrapper that has `From` and `AsRef`, as a box does.
    type ViewHandle = Box<OwnedView<EncodedView<'static>>>;
}
