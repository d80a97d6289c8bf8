package personal

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"slices"

	"github.com/daybook-go/daybook/internal/base/forms"
)

// Request is a command whose content is compared when its idempotency key is used again.
//
// Its fingerprint is the hash of the redacted payload, followed by a sealed envelope with a digest per subject. A hash of
// the values would confirm guesses after an erasure, and would no longer match the stored command.
//
// With Stable, the hash and each digest are a pair: one part stands for Data, and one for Stable. A reader that does not
// know the command's Go type can still compare the first.
type Request struct {
	forms.Encodings
	// Hash returns the HMAC-SHA-256 of the request with the given payload.
	Hash func(data []byte) []byte
}

// A pair has the size of a hash. It consists of the start of one hash, the middle of another, and a constant that
// tells it from a single hash.
var (
	wholeHash  = part{0, sha256.Size}
	dataPart   = part{0, 16}
	stablePart = part{16, 28}
	pairEnd    = []byte{0xdb, 0x9a, 0x12, 0x01}
)

// part is a range of the bytes of a hash.
type part struct{ from, to int }

func (p part) equal(x, y []byte) bool { return hmac.Equal(x[p.from:p.to], y[p.from:p.to]) }

func pair(ofData, ofStable []byte) []byte {
	return slices.Concat(ofData[:dataPart.to], ofStable[stablePart.from:stablePart.to], pairEnd)
}

// ParseRequest finds the payload in the request of a claim: operation, 0, command type, 0, payload and target. Unless
// the payload is that of known, only an envelope is found.
func ParseRequest(request []byte, known forms.Encodings, hash func(request []byte) []byte) Request {
	_, rest, _ := bytes.Cut(request, []byte{0})
	_, rest, _ = bytes.Cut(rest, []byte{0})
	if len(known.Data) == 0 || !bytes.HasPrefix(rest, known.Data) {
		known = forms.Encodings{Data: rest[:new(envelope).parsePrefix(rest)]}
	}
	return Request{known, func(data []byte) []byte {
		return hash(slices.Concat(request[:len(request)-len(rest)], data, rest[len(known.Data):]))
	}}
}

// JoinValues returns one marked envelope with the personal values of all marked payloads, or nil if there are none. It
// is the payload of a [Request] that stands for several.
func JoinValues(payloads [][]byte) ([]byte, error) {
	var plain []byte
	var values []Value
	for _, data := range payloads {
		if !IsMarked(data) {
			continue
		}
		err := eachSecret(data, func(subject string, secret []byte) {
			values = append(values, Value{Start: len(plain), End: len(plain) + len(secret), Subject: subject})
			plain = append(plain, secret...)
		})
		if err != nil {
			return nil, err
		}
	}
	if len(values) == 0 {
		return nil, nil
	}
	return mark(plain, values), nil
}

// Fingerprint returns the hash, and the marked digests if there are personal values.
func (r Request) Fingerprint() (hash, digests []byte, err error) {
	hash = r.Hash(Redacted(r.Data))
	ofStable := map[string][sha256.Size]byte{}
	if stable := r.Stable; stable != nil {
		if IsEnvelope(r.Data) {
			err = eachDigest(stable, func(subject string, digest []byte) { ofStable[subject] = [sha256.Size]byte(digest) })
		} else { // the command was stored before its fields were tagged, so there are no digests to hold their values
			stable, _, err = Reveal(stable)
		}
		if err != nil {
			return nil, nil, err
		}
		hash = pair(hash, r.Hash(Redacted(stable)))
	}
	var values []Value
	err = eachDigest(r.Data, func(subject string, digest []byte) {
		if other := ofStable[subject]; r.Stable != nil {
			digest = pair(digest, other[:])
		}
		values = append(values, Value{Start: len(digests), End: len(digests) + len(digest), Subject: subject})
		digests = append(digests, digest...)
	})
	if len(values) > 0 {
		digests = mark(digests, values)
	}
	return hash, digests, err
}

// eachDigest calls each with the digest of every subject's values. It tolerates a damaged command, which cannot run but
// must still be able to store a failure under its idempotency key.
func eachDigest(data []byte, each func(subject string, digest []byte)) error {
	if !IsEnvelope(data) {
		return nil
	}
	err := eachSecret(data, func(subject string, values []byte) {
		digest := sha256.Sum256(values)
		each(subject, digest[:])
	})
	if errors.Is(err, ErrTampered) {
		return nil
	}
	return err
}

// Matches compares r with a stored fingerprint. The values of forgotten subjects are not compared.
func (r Request) Matches(stored []byte) (bool, error) {
	switch {
	case len(stored) < sha256.Size:
		return false, nil
	case bytes.HasPrefix(stored[stablePart.to:], pairEnd):
		same, err := r.matches(r.Data, stored, dataPart)
		for _, stable := range [][]byte{r.Stable, r.Whole} {
			if !same && err == nil && stable != nil {
				same, err = r.matches(stable, stored, stablePart)
			}
		}
		return same, err
	case r.Earlier == nil:
		return r.matches(r.Data, stored, wholeHash)
	}
	for data := range r.Earlier {
		if same, err := r.matches(data, stored, wholeHash); same || err != nil {
			return same, err
		}
	}
	return false, nil
}

// matches compares one encoding of the payload with a part of the stored hash and of each digest.
func (r Request) matches(data, stored []byte, p part) (bool, error) {
	sealed := stored[sha256.Size:]
	if !p.equal(stored, r.Hash(Redacted(data))) {
		if !IsEnvelope(data) {
			return false, nil
		}
		plain, _, err := Reveal(data) // the fingerprint may have been stored before the fields were tagged
		return err == nil && len(sealed) == 0 && p.equal(stored, r.Hash(plain)), err
	}
	if len(sealed) == 0 {
		return true, nil
	}
	first, same := map[string][]byte{}, true
	if err := eachSecret(sealed, func(subject string, chunk []byte) { first[subject] = (&reader{rest: chunk}).chunk() }); err != nil {
		return false, err
	}
	err := eachDigest(data, func(subject string, digest []byte) {
		earlier, known := first[subject]
		same = same && (!known || len(earlier) == sha256.Size && p.equal(earlier, digest))
	})
	return same, err
}

// eachSecret visits the encoded values of each subject that is not forgotten.
func eachSecret(data []byte, visit func(subject string, values []byte)) error {
	var e envelope
	if !e.parse(data) {
		return errMalformed
	}
	for range e.count {
		subject, secret, err := e.open()
		if err != nil {
			return err
		}
		if len(secret) > 0 {
			visit(string(subject), secret[1:])
		}
	}
	return nil
}
