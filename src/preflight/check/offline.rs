//! `truemirror check --offline`: validates the configuration and the files that it refers to. It
//! uses no network and binds no ports, since a running process may hold them.

use std::path::Path;
use std::sync::Arc;

use truemirror_config::{Config, Sasl, properties_file_warning};
use truemirror_kafka::network::login::local_faults::{enctypes_fault, local_faults};
use truemirror_security::{FileError, TlsServer, read_secret};

use super::named_files::{clients, files_in_keys};
use super::report::CheckReport;
use super::table::Findings;
use super::{ALL, DESTINATION, literals, ports, service_access};

const REMEDY: &str = "correct this section, or the file or variable that it refers to";

/// Checks the configuration of each site in `sites`, which were all loaded from `file`.
pub fn check_offline(sites: &[Config], file: &Path) -> Findings {
    let mut report = CheckReport::new(ALL);
    for config in sites {
        check_site(config, file, &mut report);
    }
    Findings::new(report, Vec::new())
}

fn check_site(config: &Config, file: &Path, report: &mut CheckReport) {
    check_process(config, Some(file), report);

    for client in clients(config) {
        let mut rows = CheckReport::new(client.label);
        let faults = local_faults(client.security);
        if faults.is_empty() {
            rows.ok(client.table, client.security.protocol());
        }
        for fault in faults {
            rows.fail(client.table, fault.to_string(), REMEDY);
        }

        // Only a warning, because the service can have another KRB5_CONFIG than this command.
        if let Some(Sasl::Kerberos(login)) = &client.security.sasl
            && let Some(fault) = enctypes_fault(login)
        {
            let remedy = "authentication cannot work with this file: fix it, or point KRB5_CONFIG \
                          to a different one";
            rows.warn(client.table, fault, remedy);
        }
        report.rows.append(&mut rows.rows);
    }

    if let Err(fault) = read_takeover_port(config) {
        report
            .fail("destination.takeover", fault.to_string(), REMEDY)
            .label = DESTINATION.to_owned();
    }
}

/// The checks that run both with and without `--offline`.
pub(super) fn check_process(config: &Config, file: Option<&Path>, report: &mut CheckReport) {
    let mirrors = config.mirrors.len();
    report.ok("configuration", format!("mirrors: {mirrors}"));
    for mirror in &config.mirrors {
        literals::commas(mirror, report);
    }
    report.rows.extend(ports::check(config).rows);

    // The other checks read the configuration file again, which is impossible if it is a pipe.
    let Some(file) = file.filter(|file| file.is_file()) else {
        return;
    };
    report.rows.extend(service_access::check(config, file).rows);
    if let Ok((_, tables)) = Config::load_tables(file, config.site.as_deref()) {
        literals::variables(&tables, report);
    }

    let files = files_in_keys(config, file, "properties_file");
    for found in files
        .iter()
        .filter_map(|file| properties_file_warning(file))
    {
        report.warn("configuration", found, "");
    }
}

fn read_takeover_port(config: &Config) -> Result<(), FileError> {
    let Some(takeover) = &config.destination.takeover else {
        return Ok(());
    };

    if let Some(tls) = &takeover.tls {
        TlsServer::new("takeover port", tls, Arc::new(|_| {}))?;
    }
    if let Some(login) = &takeover.sasl {
        read_secret(&login.password).map_err(|error| FileError::new(&error))?;
    }
    Ok(())
}
