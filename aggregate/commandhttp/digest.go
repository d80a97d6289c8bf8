package commandhttp

import (
	"bytes"
	"crypto/sha256"
	"encoding/json/jsontext"
	"io"
	"sync"
)

// digestedBody keeps a copy of the JSON that a handler reads, so that the reuse of a key for another body is noticed.
type digestedBody struct {
	io.ReadCloser
	limit int64

	mu    sync.Mutex
	text  []byte
	final bool // sum no longer changes
	sum   []byte
}

func (b *digestedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.final {
		return n, err
	}
	b.text = bytes.TrimLeft(append(b.text, p[:n]...), " \t\r\n")
	if int64(len(b.text)) > b.limit || len(b.text) > 0 && b.text[0] != '{' && b.text[0] != '[' {
		b.text = nil
		b.final = true
	}
	return n, err
}

// digest returns the hash of the body's canonical form (RFC 8785, but with exact integers). It returns nil unless the
// handler had read a whole JSON object or array before the first call. Other bodies may differ in an honest retry.
// Digests are stored, so the form must not change.
func (b *digestedBody) digest() []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	if value := jsontext.Value(b.text); len(value) > 0 && value.Canonicalize(jsontext.CanonicalizeRawInts(false)) == nil {
		sum := sha256.Sum256(value)
		b.sum = sum[:]
	}
	b.text = nil
	b.final = true
	return b.sum
}
