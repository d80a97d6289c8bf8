// Package personal defines the privacy tags and the stored form of payloads with personal values.
//
// Such a payload is an envelope around the codec's bytes. [Marshal] returns a marked envelope, which is deterministic and
// not encrypted. Code that writes to a database seals it with [Keys.Seal]. [Reveal] returns the codec's bytes for either
// kind. It needs no Go type, so upcasters and renamed fields work as they do without encryption.
package personal

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/google/uuid"
)

// An envelope has these parts. Numbers are unsigned varints, and a chunk is a length followed by as many bytes.
//
//	magic, kind    8 bytes; 0xc1 starts neither MessagePack nor JSON
//	keyring        16 bytes; zero if marked
//	owner          16 bytes: the ID of the event, message or saga instance; zero if marked
//	subjects       their number, then for each 0xc1 and a chunk
//	body           a chunk: the codec's bytes with each personal value in its erased form
//	slots          a chunk: for each value its distance from the previous one, its length in body and its subject's index
//	secrets        a chunk per subject: 1 if all its values are blank, else 0, then a chunk per value
//	checksum       CRC-32C of all the above, big-endian
//
// A store with tenants seals with a kind of its own, and stores each subject as "tenant/subject".
//
// Sealing encrypts each secret with everything before the secrets as associated data. The checksum detects damage where
// no key can: in the keyring's ID, and after an erasure.
const (
	magic      = "\xc1DBPRIV"
	kindMarked = 'm'
	kindSealed = 's'
	kindTenant = 't'

	kindAt     = len(magic)
	keyringAt  = kindAt + 1
	ownerAt    = keyringAt + 16
	subjectsAt = ownerAt + 16
)

var (
	castagnoli   = crc32.MakeTable(crc32.Castagnoli)
	errMalformed = fmt.Errorf("%w: the envelope is malformed", ErrTampered)
)

// IsEnvelope reports whether data is marked or sealed.
func IsEnvelope(data []byte) bool { return len(data) > kindAt && string(data[:kindAt]) == magic }

// IsMarked reports whether data holds personal values that are not encrypted yet.
func IsMarked(data []byte) bool { return IsEnvelope(data) && data[kindAt] == kindMarked }

// Needle returns bytes that occur in every envelope with values of subject. The SQL function subject_needle computes them too.
func Needle(subject string) []byte { return appendChunk([]byte{magic[0]}, subject) }

// Value locates a personal value in a codec's bytes.
type Value struct {
	Start, End int
	Subject    string
	// Erased replaces the value once the subject is forgotten.
	Erased []byte
	// Blank means zero or already erased. Such a value may be written for a forgotten subject.
	Blank bool
}

// mark returns the marked envelope of plain. values are in order and do not overlap.
func mark(plain []byte, values []Value) []byte {
	var subjects, body, slots []byte
	var secrets [][]byte
	index, end := map[string]int{}, 0
	for _, v := range values {
		i, known := index[v.Subject]
		if !known {
			i = len(secrets)
			index[v.Subject] = i
			subjects, secrets = append(subjects, Needle(v.Subject)...), append(secrets, []byte{1})
		}
		if secrets[i] = appendChunk(secrets[i], plain[v.Start:v.End]); !v.Blank {
			secrets[i][0] = 0
		}
		body = append(append(body, plain[end:v.Start]...), v.Erased...)
		for _, n := range [...]int{v.Start - end, len(v.Erased), i} {
			slots = binary.AppendUvarint(slots, uint64(n))
		}
		end = v.End
	}
	data := make([]byte, subjectsAt)
	data[copy(data, magic)] = kindMarked
	data = append(binary.AppendUvarint(data, uint64(len(secrets))), subjects...)
	data = appendChunk(appendChunk(data, append(body, plain[end:]...)), slots)
	for _, secret := range secrets {
		data = appendChunk(data, secret)
	}
	return appendChecksum(data)
}

func appendChunk[T string | []byte](b []byte, chunk T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(chunk))), chunk...)
}

func appendChecksum(b []byte) []byte {
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// envelope is a parsed envelope. It refers to the parsed bytes.
type envelope struct {
	header            []byte // everything before the secrets
	count             int    // of subjects
	subjects, secrets reader
	body, slots       []byte
}

func isSealed(kind byte) bool { return kind == kindSealed || kind == kindTenant }

func (e *envelope) sealed() bool { return isSealed(e.header[kindAt]) }
func (e *envelope) keys() Keys   { return Keys{id: uuid.UUID(e.header[keyringAt:ownerAt])} }

// split returns the tenant of a stored subject, and the subject as the application names it.
func (e *envelope) split(stored []byte) (tenant, subject []byte) {
	if e.header[kindAt] != kindTenant {
		return nil, stored
	}
	tenant, subject, _ = bytes.Cut(stored, []byte("/"))
	return tenant, subject
}

// next returns the next subject and its secret. It may be called e.count times.
func (e *envelope) next() (subject, secret []byte) {
	e.subjects.take(1)
	return e.subjects.chunk(), e.secrets.chunk()
}

// parse reports whether data is an undamaged envelope.
func (e *envelope) parse(data []byte) bool {
	return len(data) > 0 && e.parsePrefix(data) == len(data)
}

// parsePrefix returns the length of the undamaged envelope that data starts with, or 0.
func (e *envelope) parsePrefix(data []byte) int {
	if !IsEnvelope(data) || len(data) < subjectsAt || data[kindAt] != kindMarked && !isSealed(data[kindAt]) {
		return 0
	}
	r := reader{rest: data[subjectsAt:]}
	e.count = r.number(len(data))
	e.subjects = r
	for range e.count {
		r.take(1)
		r.chunk()
	}
	e.body, e.slots = r.chunk(), r.chunk()
	e.header, e.secrets = data[:len(data)-len(r.rest)], r
	for range e.count {
		r.chunk()
	}
	end := len(data) - len(r.rest)
	if sum := r.take(crc32.Size); r.failed || e.count == 0 || binary.BigEndian.Uint32(sum) != crc32.Checksum(data[:end], castagnoli) {
		return 0
	}
	return end + crc32.Size
}

// opened has the values of one subject, or only its name if it is forgotten.
type opened struct {
	reader
	forgotten string
}

// splice appends the body to plain, with the personal values restored. values has an element for each subject.
func (e *envelope) splice(plain []byte, values []opened) ([]byte, error) {
	body, slots := reader{rest: e.body}, reader{rest: e.slots}
	for len(slots.rest) > 0 {
		plain = append(plain, body.take(slots.number(len(e.body)))...)
		value := body.take(slots.number(len(e.body)))
		secrets := &values[slots.number(len(values)-1)]
		if secrets.rest != nil {
			value = secrets.chunk()
		} else {
			value = EncodedFor(secrets.forgotten, value)
		}
		if body.failed || slots.failed || secrets.failed {
			return nil, errMalformed
		}
		plain = append(plain, value...)
	}
	return append(plain, body.rest...), nil
}

// reader reads untrusted bytes. A read that fails returns zero and sets failed.
type reader struct {
	rest   []byte
	failed bool
}

func (r *reader) number(limit int) int {
	n, size := binary.Uvarint(r.rest)
	if size <= 0 || n > uint64(limit) {
		r.failed = true
		return 0
	}
	r.rest = r.rest[size:]
	return int(n)
}

func (r *reader) take(n int) []byte {
	if n > len(r.rest) {
		r.failed = true
		return nil
	}
	taken := r.rest[:n:n]
	r.rest = r.rest[n:]
	return taken
}

func (r *reader) chunk() []byte { return r.take(r.number(len(r.rest))) }

// Redacted returns the codec's bytes with every personal value erased. It needs no keys. Other data, including a damaged
// envelope, is returned as it is.
func Redacted(data []byte) []byte {
	var e envelope
	if !e.parse(data) {
		return data
	}
	return e.body
}

// Subjects returns the subjects of an envelope as they are stored, or nil for other data.
func Subjects(data []byte) []string {
	var e envelope
	if !e.parse(data) {
		return nil
	}
	subjects := make([]string, e.count)
	for i := range subjects {
		subject, _ := e.next()
		subjects[i] = string(subject)
	}
	return subjects
}

// TenantOf returns the tenant that data was sealed for, or "".
func TenantOf(data []byte) string {
	var e envelope
	if !IsEnvelope(data) || data[kindAt] != kindTenant || !e.parse(data) {
		return ""
	}
	subject, _ := e.next()
	tenant, _ := e.split(subject)
	return string(tenant)
}

// OwnerOf returns the owner that data was sealed for. ok is false unless data is an undamaged, sealed envelope.
func OwnerOf(data []byte) (owner uuid.UUID, ok bool) {
	var e envelope
	if !e.parse(data) || !e.sealed() {
		return uuid.Nil, false
	}
	return uuid.UUID(data[ownerAt:subjectsAt]), true
}

// CheckOwner returns [ErrTampered] if data was sealed for another owner.
func CheckOwner(data []byte, owner uuid.UUID) error {
	if !IsEnvelope(data) || len(data) < subjectsAt || !isSealed(data[kindAt]) {
		return nil
	}
	if sealedFor := uuid.UUID(data[ownerAt:subjectsAt]); sealedFor != owner {
		return fmt.Errorf("%w: it was encrypted for ID %s, not %s", ErrTampered, sealedFor, owner)
	}
	return nil
}

// SealedBy returns the ID of the keyring that sealed data. ok is false unless data is an undamaged envelope that was
// sealed for owner.
func SealedBy(data []byte, owner uuid.UUID) (keyring uuid.UUID, ok bool) {
	var e envelope
	if !e.parse(data) || !e.sealed() || CheckOwner(data, owner) != nil {
		return uuid.Nil, false
	}
	return e.keys().id, true
}

// Masked is [Redacted] for display: every personal value becomes placeholder, so that a hidden number does not read as
// zero. The placeholder is one value in the codec's format. ok is false unless data is an undamaged envelope.
func Masked(data, placeholder []byte) (masked []byte, ok bool) {
	var e envelope
	if !e.parse(data) {
		return nil, false
	}
	body, slots := reader{rest: e.body}, reader{rest: e.slots}
	for len(slots.rest) > 0 {
		masked = append(append(masked, body.take(slots.number(len(e.body)))...), placeholder...)
		body.take(slots.number(len(e.body)))
		slots.number(e.count - 1)
		if body.failed || slots.failed {
			return nil, false
		}
	}
	return append(masked, body.rest...), true
}

// Loggable returns the text of a failure to process data, unless it could quote personal values. An erasure reaches the
// stored text, but not a log.
func Loggable(data []byte, text string) string {
	return loggable(data, text, "its dead letter or result")
}

// LoggableRetry is [Loggable] for a command that is being retried, which has neither a dead letter nor a result.
func LoggableRetry(data []byte, text string) string {
	return loggable(data, text, "`daybook status`, or `daybook saga why` for a saga's step")
}

// LoggableStop is [Loggable] for an event that holds up or stops its consumer, which has no dead letter either.
func LoggableStop(data []byte, text string) string { return loggable(data, text, "`daybook status`") }

func loggable(data []byte, text, where string) string {
	if bytes.Contains(data, []byte(magic)) { // a reply, or the command of a saga.CallOn, has the envelope inside
		return "(not logged, because the payload has personal fields: see " + where + ")"
	}
	return text
}
