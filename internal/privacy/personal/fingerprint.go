package personal

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"slices"
)

// Request is a command whose content is compared when its idempotency key is used again.
//
// Its fingerprint is the hash of the redacted payload, followed by a sealed envelope with a digest per subject. A hash of
// the values would confirm guesses after an erasure, and would no longer match the stored command.
type Request struct {
	Data []byte
	// Hash returns the HMAC-SHA-256 of the request with the given payload.
	Hash func(data []byte) []byte
}

// ParseRequest finds the envelope in the request of a claim: operation, 0, command type, 0, payload and target.
func ParseRequest(request []byte, hash func(request []byte) []byte) Request {
	_, rest, _ := bytes.Cut(request, []byte{0})
	_, rest, _ = bytes.Cut(rest, []byte{0})
	n := new(envelope).parsePrefix(rest)
	if n == 0 {
		return Request{Hash: func([]byte) []byte { return hash(request) }}
	}
	return Request{rest[:n], func(data []byte) []byte { return hash(slices.Concat(request[:len(request)-len(rest)], data, rest[n:])) }}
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
	var values []Value
	err = r.digests(func(subject string, digest []byte) {
		values = append(values, Value{Start: len(digests), End: len(digests) + len(digest), Subject: subject})
		digests = append(digests, digest...)
	})
	if len(values) > 0 {
		digests = mark(digests, values)
	}
	return r.Hash(Redacted(r.Data)), digests, err
}

// digests calls each with the digest of every subject's values. It tolerates a damaged command, which cannot run but
// must still be able to store a failure under its idempotency key.
func (r Request) digests(each func(subject string, digest []byte)) error {
	err := eachSecret(r.Data, func(subject string, values []byte) {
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
	hash, sealed := stored[:min(len(stored), sha256.Size)], stored[min(len(stored), sha256.Size):]
	if !hmac.Equal(hash, r.Hash(Redacted(r.Data))) {
		plain, _, err := Reveal(r.Data) // the fingerprint may have been stored before the fields were tagged
		return err == nil && hmac.Equal(stored, r.Hash(plain)), err
	}
	if len(sealed) == 0 {
		return true, nil
	}
	first, same := map[string][]byte{}, true
	if err := eachSecret(sealed, func(subject string, digest []byte) { first[subject] = digest }); err != nil {
		return false, err
	}
	err := r.digests(func(subject string, digest []byte) {
		same = same && (first[subject] == nil || hmac.Equal(first[subject], appendChunk(nil, digest)))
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
