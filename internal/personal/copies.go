package personal

import (
	"bytes"
	"encoding/json"

	"github.com/vmihailenco/msgpack/v5"
)

// minCopy is the shortest text that counts as a copy. Shorter ones, such as a house number, match by chance.
const minCopy = 8

// HasValue reports whether text is the value of a personal field in a marked envelope.
func HasValue(marked []byte, text string) bool {
	var e envelope
	if len(text) < minCopy || !e.parse(marked) {
		return false
	}
	asJSON, _ := json.Marshal(text) // a string always encodes
	asMsgpack, _ := msgpack.Marshal(text)
	return bytes.Contains(e.secrets.rest, appendChunk(nil, asJSON)) || bytes.Contains(e.secrets.rest, appendChunk(nil, asMsgpack))
}
