//! Blocks and block lists, with which clients upload a blob that is too long for one request.
//!
//! ```xml
//! <?xml version="1.0" encoding="utf-8"?><BlockList><Latest>{base64}</Latest><Committed>…</Committed>…</BlockList>
//! ```

use std::fmt::Write;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ironhub_domain::blob::record::BLOCKS_MAX;
use ironhub_domain::blob::{BlockOrigin, Segment};

use crate::xml::end;

/// Maximum length of a decoded block id, in bytes.
pub const ID_BYTES_MAX: usize = 64;
/// Longest body of a block list, in bytes: enough for the largest list, indented.
pub const LIST_BYTES_MAX: usize = 8 << 20;
/// Most bytes of block ids in a command that adds many files, so that it stays below the limit of the log.
const COMMAND_ID_BYTES_MAX: usize = 2 << 20;

/// A decoded block id. All ids of one blob have the same length.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct BlockId(Bytes);

impl BlockId {
    /// Reads the `blockid` parameter or the text of a list's element: base64 of 1 to 64 bytes.
    pub fn parse(text: &str) -> Option<Self> {
        // Checked before decoding: four characters of base64 contain three bytes.
        if text.len() > ID_BYTES_MAX.div_ceil(3) * 4 {
            return None;
        }
        let bytes = STANDARD.decode(text).ok()?;
        (1..=ID_BYTES_MAX).contains(&bytes.len()).then(|| Self(bytes.into()))
    }

    /// The id in base64, as clients write it.
    pub fn base64(&self) -> String {
        STANDARD.encode(&self.0)
    }

    /// The id and the length of a segment, if it is a block.
    pub fn of_segment(segment: Segment) -> Option<ListedBlock> {
        (!segment.block.is_empty()).then_some((Self(segment.block), segment.bytes))
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn into_bytes(self) -> Bytes {
        self.0
    }
}

/// Removes the block ids if they are too long for one command. Only blobs with more than 32,000 blocks are affected.
pub fn fit_into_command(mut segments: Vec<Segment>) -> Vec<Segment> {
    if segments.iter().map(|segment| segment.block.len()).sum::<usize>() > COMMAND_ID_BYTES_MAX {
        segments.iter_mut().for_each(|segment| segment.block.clear());
    }
    segments
}

/// Why a block list is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// The body is not a block list in XML.
    #[error("the body must be a block list in XML")]
    Xml,
    /// A block id is not base64 of 1 to 64 bytes.
    #[error("each block id in a block list must be 1 to {ID_BYTES_MAX} bytes in base64")]
    Id,
    /// The list has more than [`BLOCKS_MAX`] blocks.
    #[error("too many blocks in the block list, the maximum is {BLOCKS_MAX}")]
    TooLong,
}

/// Parses the body of Put Block List. Refuses XML that storage clients never write: attributes, comments, entities, and
/// other elements.
pub fn parse_list(body: &[u8]) -> Result<Vec<(BlockOrigin, BlockId)>, ListError> {
    let text = std::str::from_utf8(body).map_err(|_| ListError::Xml)?;
    let mut rest = text.strip_prefix('\u{feff}').unwrap_or(text).trim_start();
    if let Some(declared) = rest.strip_prefix("<?xml") {
        rest = declared.split_once("?>").ok_or(ListError::Xml)?.1.trim_start();
    }
    let empty = ["<BlockList/>", "<BlockList />"].iter().find_map(|tag| rest.strip_prefix(tag));
    if let Some(after) = empty {
        return if after.trim().is_empty() { Ok(Vec::new()) } else { Err(ListError::Xml) };
    }
    rest = rest.strip_prefix("<BlockList>").ok_or(ListError::Xml)?;
    let mut list = Vec::new();
    loop {
        rest = rest.trim_start();
        if let Some(after) = rest.strip_prefix("</BlockList>") {
            return if after.trim().is_empty() { Ok(list) } else { Err(ListError::Xml) };
        }
        let (tag, inner) =
            rest.strip_prefix('<').and_then(|tag| tag.split_once('>')).ok_or(ListError::Xml)?;
        let origin = match tag {
            "Latest" => BlockOrigin::Latest,
            "Uncommitted" => BlockOrigin::Uncommitted,
            "Committed" => BlockOrigin::Committed,
            _ => return Err(ListError::Xml),
        };
        let (id, after) = inner.split_once("</").ok_or(ListError::Xml)?;
        rest = after
            .strip_prefix(tag)
            .and_then(|after| after.strip_prefix('>'))
            .ok_or(ListError::Xml)?;
        if list.len() == BLOCKS_MAX {
            return Err(ListError::TooLong);
        }
        list.push((origin, BlockId::parse(id.trim()).ok_or(ListError::Id)?));
    }
}

/// A block in the answer to Get Block List: its id, and its length in bytes.
pub type ListedBlock = (BlockId, u64);

/// Writes the answer to Get Block List. A list that the client did not request is `None`.
pub fn write_lists(
    committed: Option<&[ListedBlock]>,
    uncommitted: Option<&[ListedBlock]>,
) -> String {
    let mut xml = "<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList>".to_owned();
    for (part, blocks) in [("CommittedBlocks", committed), ("UncommittedBlocks", uncommitted)] {
        let Some(blocks) = blocks else { continue };
        // Writing to a String cannot fail.
        let _ = write!(xml, "<{part}>");
        for (id, bytes) in blocks {
            let id = id.base64();
            let _ = write!(xml, "<Block><Name>{id}</Name><Size>{bytes}</Size></Block>");
        }
        end(&mut xml, part);
    }
    xml.push_str("</BlockList>");
    xml
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(body: &str, expected: Result<&[(BlockOrigin, &str)], ListError>) {
        let list = parse_list(body.as_bytes());
        let shown = list
            .map(|list| list.iter().map(|(origin, id)| (*origin, id.base64())).collect::<Vec<_>>());
        let expected = expected
            .map(|list| list.iter().map(|(o, id)| (*o, (*id).to_owned())).collect::<Vec<_>>());
        assert_eq!(shown, expected, "{body}");
    }

    #[test]
    fn block_lists_of_all_clients_are_parsed() {
        use BlockOrigin::{Committed, Latest, Uncommitted};
        check("<BlockList><Latest>AAAA</Latest></BlockList>", Ok(&[(Latest, "AAAA")]));
        check(
            "\u{feff}<?xml version='1.0' encoding='utf-8'?>\n<BlockList>\n  <Latest>AAAA</Latest>\r\n  \
             <Committed>AQ==</Committed><Uncommitted> AgI= </Uncommitted>\n</BlockList>\n",
            Ok(&[(Latest, "AAAA"), (Committed, "AQ=="), (Uncommitted, "AgI=")]),
        );
        check("<?xml version=\"1.0\"?><BlockList />", Ok(&[]));
        check("<BlockList></BlockList>", Ok(&[]));
    }

    #[test]
    fn invalid_lists_are_refused() {
        for body in [
            "",
            "<BlockList>",
            "<BlockList><Latest>AAAA</Latest>",
            "<BlockList><Latest>AAAA</Committed></BlockList>",
            "<BlockList><Latest>AAAA</LatestX></BlockList>",
            "<BlockList><Newest>AAAA</Newest></BlockList>",
            "<BlockList>AAAA</BlockList>",
            "<BlockList></BlockList>x",
            "<BlockList/><BlockList/>",
            "<!DOCTYPE x [<!ENTITY e SYSTEM 'file:///etc/passwd'>]><BlockList/>",
            "<?xml version='1.0'",
            "{\"Latest\":[]}",
        ] {
            check(body, Err(ListError::Xml));
        }
        assert_eq!(parse_list(b"<BlockList>\xff</BlockList>"), Err(ListError::Xml));
        for id in ["", "A", "****", "&#65;AAA", &"A".repeat(88), &"A".repeat(100_000)] {
            check(&format!("<BlockList><Latest>{id}</Latest></BlockList>"), Err(ListError::Id));
        }
    }

    #[test]
    fn number_of_blocks_in_a_list_is_limited() {
        let id = STANDARD.encode([b'x'; ID_BYTES_MAX]);
        let element = format!("    <Uncommitted>{id}</Uncommitted>\r\n");
        let list = |n| format!("<BlockList>\r\n{}</BlockList>", element.repeat(n));
        let longest = list(BLOCKS_MAX);
        assert!(longest.len() <= LIST_BYTES_MAX);
        assert_eq!(parse_list(longest.as_bytes()).unwrap().len(), BLOCKS_MAX);
        assert_eq!(parse_list(list(BLOCKS_MAX + 1).as_bytes()), Err(ListError::TooLong));
    }

    #[test]
    fn response_contains_only_the_requested_lists() {
        let blocks = [(BlockId::parse("AAAA").unwrap(), 5)];
        let xml = write_lists(Some(&blocks), None);
        assert!(xml.ends_with(
            "<BlockList><CommittedBlocks><Block><Name>AAAA</Name><Size>5</Size></Block>\
             </CommittedBlocks></BlockList>"
        ));
        assert!(write_lists(None, Some(&[])).contains("<UncommittedBlocks />"));
    }
}
