//! Compiled descriptors of the services on the client port, which servers return by gRPC reflection.
//!
//! None of them imports another one, and none extends a message; the build fails if that changes.

/// A compiled `.proto` file.
#[derive(Debug)]
pub struct File {
    /// Its name, as in an `import`.
    pub name: &'static str,
    /// Its encoded `google.protobuf.FileDescriptorProto`, with comments.
    pub descriptor: &'static [u8],
    /// The full names of its services.
    pub services: &'static [&'static str],
    /// The full names of its messages, including nested ones.
    messages: &'static [&'static str],
    /// The full names of its other symbols: methods, fields, oneofs, enums and their values.
    others: &'static [&'static str],
}

/// All files that reflection returns.
pub static FILES: &[File] = &include!(concat!(env!("OUT_DIR"), "/descriptors.rs"));

/// The file with this name.
pub fn file(name: &str) -> Option<&'static File> {
    FILES.iter().find(|file| file.name == name)
}

/// The file that declares a fully qualified symbol, such as a service or a message.
pub fn file_with(symbol: &str) -> Option<&'static File> {
    FILES.iter().find(|file| {
        [file.services, file.messages, file.others].iter().any(|symbols| symbols.contains(&symbol))
    })
}

/// Whether there is a message with this full name.
pub fn is_message(name: &str) -> bool {
    FILES.iter().any(|file| file.messages.contains(&name))
}
