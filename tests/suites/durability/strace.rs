//! Parses the output of `strace -f -yy -xx` into a list of system calls.
//!
//! Line numbers serve as times. Each call has the line of its start and the line of its return. They differ if another thread
//! made a call in between: strace then prints `<unfinished ...>`, and later `<... resumed>`. If call A returns on an earlier
//! line than call B starts, A had ended before B started. Calls that didn't return are left out.

use std::collections::BTreeMap;

/// A system call that has returned.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    /// The name, for example `fdatasync`.
    pub(crate) name: String,
    /// The path or the TCP connection behind the first argument. Empty if that argument is not a file descriptor.
    pub(crate) target: String,
    /// The string arguments. Reads and writes have one string, with the bytes that were really transferred.
    pub(crate) strings: Vec<Vec<u8>>,
    /// True for a write with `RWF_DSYNC`, which returns only when the data is on disk.
    pub(crate) durable: bool,
    /// The result, or -1 for an error.
    pub(crate) result: i64,
    /// The line of its start.
    pub(crate) began: usize,
    /// The line of its return.
    pub(crate) ended: usize,
}

const READS: [&str; 4] = ["read", "recvfrom", "readv", "recvmsg"];
const WRITES: [&str; 7] = ["write", "writev", "sendto", "sendmsg", "pwrite64", "pwritev", "pwritev2"];

/// Returns the names of the calls to trace, separated by commas.
pub(crate) fn traced_calls() -> String {
    let files = ["fdatasync", "fsync", "sync_file_range", "mkdir", "rename", "renameat", "renameat2"];
    READS.into_iter().chain(WRITES).chain(files).collect::<Vec<_>>().join(",")
}

impl Call {
    pub(crate) fn reads(&self) -> bool {
        self.result >= 0 && READS.contains(&self.name.as_str())
    }

    pub(crate) fn writes(&self) -> bool {
        self.result >= 0 && WRITES.contains(&self.name.as_str())
    }

    /// Returns whether the call flushes a file.
    pub(crate) fn flushes(&self) -> bool {
        self.durable || matches!(self.name.as_str(), "fdatasync" | "fsync")
    }

    /// Returns the bytes that were read or written.
    pub(crate) fn bytes(&self) -> &[u8] {
        self.strings.first().map_or(&[], Vec::as_slice)
    }
}

/// Returns the calls of a trace, in the order of their returns.
pub(crate) fn parse(trace: &str) -> Vec<Call> {
    let mut unfinished: BTreeMap<&str, (usize, &str)> = BTreeMap::new();
    let mut calls = Vec::new();
    for (at, line) in trace.lines().enumerate() {
        let Some((thread, rest)) = line.split_once(' ') else { continue };
        let rest = rest.trim_start();
        if let Some(head) = rest.strip_suffix(" <unfinished ...>") {
            unfinished.insert(thread, (at, head));
        } else if let Some(tail) = rest.strip_prefix("<... ") {
            let (began, head) =
                unfinished.remove(thread).unwrap_or_else(|| panic!("no start of this call: {line}"));
            let (_, tail) = tail.split_once(" resumed>").unwrap_or_else(|| panic!("cannot read: {line}"));
            calls.extend(parse_call(&format!("{head}{tail}"), began, at));
        } else {
            calls.extend(parse_call(rest, at, at));
        }
    }
    calls
}

/// Parses `name(arguments) = result`. Returns `None` for other lines, such as signals and exits.
fn parse_call(text: &str, began: usize, ended: usize) -> Option<Call> {
    let (name, arguments) = text.split_once('(')?;
    let (arguments, result) = arguments.rsplit_once(" = ")?;
    let result = result.split(' ').next()?.parse().ok()?;
    let mut strings = strings(arguments);
    if let Ok(transferred) = usize::try_from(result)
        && READS.iter().chain(&WRITES).any(|known| *known == name)
    {
        let mut bytes = strings.concat();
        assert!(bytes.len() >= transferred, "the trace has only {} of {transferred} bytes", bytes.len());
        bytes.truncate(transferred);
        strings = vec![bytes];
    }
    let durable = name == "pwritev2" && arguments.contains("RWF_DSYNC");
    Some(Call {
        name: name.to_owned(),
        target: descriptor(arguments),
        strings,
        durable,
        result,
        began,
        ended,
    })
}

/// Returns the file or the connection of the first argument.
fn descriptor(arguments: &str) -> String {
    let digits = arguments.trim_start_matches(|c: char| c.is_ascii_digit());
    let Some(shown) = digits.strip_prefix('<').filter(|_| digits.len() < arguments.len()) else {
        return String::new();
    };
    let end = if shown.starts_with("TCP") { shown.find("]>") } else { shown.find('>') };
    let shown = &shown[..end.unwrap_or(shown.len())];
    if shown.starts_with("\\x") {
        String::from_utf8_lossy(&unescape(shown)).into_owned()
    } else {
        shown.to_owned()
    }
}

/// Returns the quoted arguments. With `-xx`, strace prints each byte as a hex escape, so a string never contains a quote.
fn strings(arguments: &str) -> Vec<Vec<u8>> {
    arguments.split('"').skip(1).step_by(2).map(unescape).collect()
}

fn unescape(text: &str) -> Vec<u8> {
    let bytes = text.split("\\x").skip(1);
    bytes.map(|hex| u8::from_str_radix(hex, 16).unwrap_or_else(|_| panic!("{hex:?} is not a byte"))).collect()
}

#[test]
fn an_interrupted_call_has_its_own_start_and_return() {
    let trace = "7 pwrite64(9<\\x2f\\x64>, \"\\x61\\x62\\x63\", 3, 0) = 2\n\
                 8 fdatasync(9<\\x2f\\x64> <unfinished ...>\n\
                 7 pwritev2(9<\\x2f\\x64>, [{iov_base=\"\\x61\", iov_len=1}], 1, 0, RWF_DSYNC) = 1\n\
                 7 writev(4<TCP:[1.1.1.1:1->2.2.2.2:2]>, [{iov_base=\"\\x01\", iov_len=1}, {iov_base=\"\\x02\", iov_len=1}], 2) = 2\n\
                 8 <... fdatasync resumed>) = -1 EIO (Input/output error) (INJECTED)\n\
                 7 +++ exited with 0 +++\n";
    let calls = parse(trace);
    let found = calls
        .iter()
        .map(|call| (call.name.as_str(), call.target.as_str(), call.result, call.began, call.ended));
    let found: Vec<_> = found.collect();
    assert_eq!(
        found,
        [
            ("pwrite64", "/d", 2, 0, 0),
            ("pwritev2", "/d", 1, 2, 2),
            ("writev", "TCP:[1.1.1.1:1->2.2.2.2:2", 2, 3, 3),
            ("fdatasync", "/d", -1, 1, 4)
        ]
    );
    assert_eq!(calls.iter().map(Call::flushes).collect::<Vec<_>>(), [false, true, false, true]);
    assert_eq!(calls[0].bytes(), b"ab");
    assert_eq!(calls[2].bytes(), [1, 2]);
}
