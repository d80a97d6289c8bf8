package eventstore

import (
	"fmt"
	"strings"
)

// maxStreamID is the maximum length of a stream ID's text form in bytes. It keeps the index on (stream_id, version) far
// below PostgreSQL's size limit for index rows.
const maxStreamID = 512

// StreamID identifies a stream, which holds the events of one entity and is its consistency boundary.
//
// Category is the entity type, such as "account", and ID identifies the entity, such as "42". Stores save the text form
// "account-42" and sort it bytewise. A StreamID can be used as a map key.
type StreamID struct {
	Category string
	ID       string
}

// NewStreamID returns the StreamID with the given category and ID. It does not validate them. Stores call
// [StreamID.Validate] before they read or write.
func NewStreamID(category, id string) StreamID { return StreamID{Category: category, ID: id} }

// ParseStreamID parses the text form "category-id". The category ends at the first dash, so the ID may contain dashes.
// It returns an [*InvalidError] if the text is not a valid stream ID.
func ParseStreamID(text string) (StreamID, error) {
	category, id, found := strings.Cut(text, "-")
	if !found {
		return StreamID{}, &InvalidError{
			Field: "stream id", Value: text, Reason: "has no dash between category and id",
			Remedy: `write it as "category-id", for example "account-42"`,
		}
	}
	s := StreamID{Category: category, ID: id}
	return s, s.Validate()
}

// String returns the text form "category-id".
func (s StreamID) String() string { return s.Category + "-" + s.ID }

// MarshalText returns the text form, so that a StreamID can be a key in a JSON object.
func (s StreamID) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText parses the text form; see [ParseStreamID].
func (s *StreamID) UnmarshalText(text []byte) error {
	parsed, err := ParseStreamID(string(text))
	if err != nil {
		return err
	}
	*s = parsed
	return nil
}

// IsZero reports whether s is the zero StreamID.
func (s StreamID) IsZero() bool { return s == StreamID{} }

// Validate returns an [*InvalidError] if s cannot be stored. Both parts must be set, and the category must not contain
// a dash. The text form must be valid UTF-8 without zero bytes, as PostgreSQL requires, and at most 512 bytes long.
func (s StreamID) Validate() error {
	switch {
	case s.Category == "":
		return &InvalidError{Field: "stream category", Value: s.String(), Reason: "is empty", Remedy: "give the kind of entity"}
	case s.ID == "":
		return &InvalidError{Field: "stream id", Value: s.String(), Reason: "is empty", Remedy: "give the id of the entity"}
	case strings.Contains(s.Category, "-"):
		return &InvalidError{
			Field: "stream category", Value: s.Category, Reason: "contains a dash, which ends the category in the text form",
			Remedy: "use another character in the category; ids may have dashes",
		}
	case len(s.Category)+1+len(s.ID) > maxStreamID:
		return &InvalidError{
			Field: "stream id", Value: s.String(), Reason: fmt.Sprintf("has %d bytes, more than %d", len(s.String()), maxStreamID),
			Remedy: "use a shorter id, for example a hash of the long one",
		}
	}
	return checkText("stream id", s.String())
}

// Version is the number of an event in its stream. Versions start at 1 and have no gaps, so a stream's version is also
// its length. A stream without events has version 0.
type Version int64

// ExpectedVersion is the precondition of an append, used for optimistic concurrency control. The zero value is
// [NoStream], so an append that omits it cannot overlook existing events.
type ExpectedVersion struct {
	kind    expectedKind
	version Version
}

type expectedKind uint8

const (
	expectExactly expectedKind = iota // with version 0, this is NoStream
	expectExists
	expectAny
)

var (
	// NoStream expects that the stream has no events.
	NoStream = ExpectedVersion{}
	// StreamExists expects that the stream has at least one event.
	StreamExists = ExpectedVersion{kind: expectExists}
	// AnyVersion disables the check. The events are appended after any existing ones.
	AnyVersion = ExpectedVersion{kind: expectAny}
)

// Exactly expects that the stream's last event has version v. Exactly(0) equals [NoStream].
func Exactly(v Version) ExpectedVersion { return ExpectedVersion{version: v} }

// Exact returns the expected version and true. It returns false for [StreamExists] and [AnyVersion].
func (e ExpectedVersion) Exact() (Version, bool) { return e.version, e.kind == expectExactly }

// Holds reports whether a stream at version actual meets the expectation.
func (e ExpectedVersion) Holds(actual Version) bool {
	switch e.kind {
	case expectExists:
		return actual > 0
	case expectAny:
		return true
	default:
		return actual == e.version
	}
}

// String returns "no stream", "stream exists", "any version" or a text such as "version 3".
func (e ExpectedVersion) String() string {
	switch {
	case e.kind == expectExists:
		return "stream exists"
	case e.kind == expectAny:
		return "any version"
	case e.version == 0:
		return "no stream"
	default:
		return fmt.Sprintf("version %d", e.version)
	}
}

// DefaultPartitions is the number of partitions of a store, unless another number was chosen when it was created.
const DefaultPartitions = 64
