//! Compiles `schema/` without protoc: ordinary messages with clients, and for the server its services and
//! a second form of the messages that contain stored versions, in which those are just their bytes.

use heck::ToUpperCamelCase;
use prost_build::{Method, Service, ServiceGenerator};
use prost_types::FileDescriptorSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The messages of stored versions, and the server's types for them.
const STORED: [(&str, &str); 2] = [
    (".mvccpb.KeyValue", "crate::messages::wire::Stored"),
    (".mvccpb.Event", "crate::messages::wire::Change"),
];

/// The messages whose ordinary form is written by hand.
const HANDWRITTEN: [(&str, &str); 2] = [
    (".etcdserverpb.TxnRequest", "crate::messages::txn::TxnRequest"),
    (".etcdserverpb.TxnResponse", "crate::messages::txn::TxnResponse"),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let schema = Path::new("schema");
    println!("cargo:rerun-if-changed=schema");
    let mut files = Vec::new();
    for entry in fs::read_dir(schema)? {
        files.push(PathBuf::from(entry?.file_name()));
    }
    files.sort();
    let descriptors = protox::compile(&files, [schema])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    fs::write(out.join("descriptors.bin"), prost::Message::encode_to_vec(&descriptors))?;
    let tree = |name: &str, services| -> std::io::Result<prost_build::Config> {
        fs::create_dir_all(out.join(name))?;
        let mut config = prost_build::Config::new();
        config.bytes(["."]).btree_map(["."]).service_generator(services).out_dir(out.join(name));
        Ok(config)
    };
    let clients = tonic_prost_build::configure().build_transport(false).build_server(false);
    let mut client = tree("client", clients.service_generator())?;
    for (name, rust) in HANDWRITTEN {
        client.extern_path(name, rust);
    }
    client.compile_fds(descriptors.clone())?;
    let mut server = tree("server", Box::new(ServiceTraits))?;
    for (name, rust) in STORED {
        server.extern_path(name, rust);
    }
    for (name, rust) in shared_types(&descriptors) {
        server.extern_path(name, rust);
    }
    Ok(server.compile_fds(descriptors)?)
}

/// The types that server and clients have in common, with their paths in Rust.
fn shared_types(schema: &FileDescriptorSet) -> Vec<(String, String)> {
    let own = with_stored_versions(schema);
    let mut shared = Vec::new();
    for file in &schema.file {
        let messages = file.message_type.iter().map(|message| message.name());
        for name in messages.chain(file.enum_type.iter().map(|values| values.name())) {
            let module = file.package().replace('.', "::");
            let rust = format!("crate::messages::pb::{module}::{}", name.to_upper_camel_case());
            shared.push((format!(".{}.{name}", file.package()), rust));
        }
    }
    shared.retain(|(name, _)| !own.contains(name));
    shared
}

/// The messages that are stored versions, or contain some at any depth.
fn with_stored_versions(schema: &FileDescriptorSet) -> Vec<String> {
    let mut found = Vec::from(STORED.map(|(name, _)| String::from(name)));
    let mut next = 0;
    while let Some(inner) = found.get(next).cloned() {
        for file in &schema.file {
            for message in &file.message_type {
                let name = format!(".{}.{}", file.package(), message.name());
                let contains = message.field.iter().any(|field| field.type_name() == inner);
                if contains && !found.contains(&name) {
                    found.push(name);
                }
            }
        }
        next += 1;
    }
    found
}

/// Generates a trait for each service. Its `dispatch` passes a call to `src/messages/grpc_call.rs`, which
/// says why tonic's generated servers are not used.
struct ServiceTraits;

impl ServiceGenerator for ServiceTraits {
    fn generate(&mut self, service: Service, out: &mut String) {
        let methods: String = service.methods.iter().map(declaration).collect();
        let arms: String = service.methods.iter().map(dispatch_arm).collect();
        out.push_str(&format!(
            "#[tonic::async_trait]
            pub trait {}Service: Sized + Send + Sync + 'static {{
                {methods}
                fn dispatch(
                    self: std::sync::Arc<Self>,
                    method: &str,
                    call: crate::messages::grpc_call::GrpcCall,
                ) -> Option<crate::messages::grpc_call::GrpcResponse> {{
                    match method {{ {arms} _ => None }}
                }}
            }}",
            service.name
        ));
    }
}

/// A method of the trait, and the type of its responses if they are a stream.
fn declaration(method: &Method) -> String {
    let Method { name, proto_name, input_type, output_type, .. } = method;
    let request = match method.client_streaming {
        true => format!("tonic::Streaming<{input_type}>"),
        false => input_type.clone(),
    };
    let (stream, response) = match method.server_streaming {
        true => (
            format!(
                "type {proto_name}Stream:
                    tonic::codegen::tokio_stream::Stream<Item = Result<{output_type}, tonic::Status>>
                    + Send + 'static;"
            ),
            format!("Self::{proto_name}Stream"),
        ),
        false => (String::new(), output_type.clone()),
    };
    format!(
        "{stream} async fn {name}(&self, request: tonic::Request<{request}>)
            -> Result<tonic::Response<{response}>, tonic::Status>;"
    )
}

fn dispatch_arm(method: &Method) -> String {
    let Method { name, proto_name, .. } = method;
    let kind = match (method.client_streaming, method.server_streaming) {
        (false, false) => "unary",
        (false, true) => "server_stream",
        (true, true) => "bidi_stream",
        (true, false) => panic!("{proto_name}: no method of etcd has a stream of requests only"),
    };
    format!(
        "{proto_name:?} => Some(call.{kind}(self, |service, request| service.{name}(request))),"
    )
}
