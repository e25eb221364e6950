//! `raftmap token`.

use std::path::{Path, PathBuf};

use clap::Args;
use raftmap_node::backup::{OutFile, OutFileError};
use raftmap_node::users;

use crate::exit::{self, Failure};
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
  Create a token for the user till-1, in a file that only its owner can read:
    raftmap token till-1 --out till-1.token
  Add the printed hash to the users file of every server; it takes effect within seconds:
    [roles.shop]
    read = [\"orders/\", \"prices/\"]
    write = [\"orders/\"]
    [users.till-1]
    roles = [\"shop\"]
    tokens = [\"sha256:...\"]
  Then use the token:
    raftmap put orders/7 tea --endpoints host1:7000,host2:7000,host3:7000 --ca ca.pem --token-file till-1.token";

/// Create a token for a user without a certificate
///
/// The token is a secret: anyone who has it can do what the user's roles allow. Servers store only its hash. To revoke the token, remove
/// the hash from the users file.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Token {
    /// Name of the user
    user: String,

    /// Write the token to this new file instead of standard output
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl Token {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let token = users::Token::generate(&self.user).map_err(|error| Failure::Usage(error.to_string()))?;
        let hash = token.hash().to_string();
        if let Some(path) = &self.out {
            write(path, token.secret_text())?;
        }
        if self.json {
            let mut object = serde_json::json!({ "user": token.name(), "hash": hash });
            if self.out.is_none() {
                object["token"] = token.secret_text().into();
            }
            return output::json(&object);
        }
        if self.out.is_none() {
            output::line(token.secret_text())?;
        }
        let table = users::table("users", token.name());
        output::line(&format!("Add to {table} in the users file: tokens = [\"{hash}\"]"))
    }
}

fn write(path: &Path, token: &str) -> Result<(), Failure> {
    let mut file = OutFile::create(path, false).map_err(|error| match error {
        OutFileError::Exists(path) => {
            Failure::Failed(format!("{} exists already: choose another name", path.display()))
        }
        error => error.into(),
    })?;
    file.write(format!("{token}\n").as_bytes())?;
    Ok(file.commit()?)
}
