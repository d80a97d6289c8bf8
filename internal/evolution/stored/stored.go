// Package stored reads saga state and commands that other code may have written. Unlike events, they lead to actions, so
// a payload that might be misread is an error.
package stored

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// NewChain validates the upcasters of a state or command type.
func NewChain(t reflect.Type, codec eventstore.Codec, steps []eventstore.TypeOption) (*upcast.Chain, error) {
	d := upcast.Declared(steps)
	if len(d.Steps) != len(steps) {
		return nil, errors.New("an option is not an upcaster: pass only RenameField, DropField and Upcast")
	}
	return upcast.NewChain(t, codec, d.Steps, eventstore.Msgpack, eventstore.JSON, eventstore.MsgpackJSONTags)
}

// versionSuffix precedes a schema version above 1 in a content type. It is not a parameter, because releases without
// upcasters ignore parameters and would misread the payload.
const versionSuffix = "+daybook-v"

// ContentType returns the content type of payloads in the chain's current version.
func ContentType(chain *upcast.Chain) string {
	if chain.Version() == 1 {
		return chain.Codec().ContentType()
	}
	return chain.Codec().ContentType() + versionSuffix + strconv.Itoa(chain.Version())
}

// ParseContentType reverses [ContentType]. A malformed version stays in base, which then matches no codec.
func ParseContentType(contentType string) (base string, version int) {
	if base, number, found := strings.Cut(contentType, versionSuffix); found {
		if version, err := strconv.Atoi(number); err == nil && version > 1 {
			return base, version
		}
	}
	return contentType, 1
}

// MisreadError reports a stored field that may have been renamed, or that a rewrite would lose.
type MisreadError struct {
	Field    upcast.Dropped
	Version  int    // of the payload
	Absent   string // a field of the Go type that the payload lacks, if any
	Evidence Evidence
}

// Evidence grades the signs that an unknown field was renamed, and not just removed.
type Evidence int

// The grades of evidence.
const (
	Weak      Evidence = iota + 1 // at most omitempty fields are absent
	Plausible                     // one of them could hold the unknown value
	Strong                        // a field that is always stored is absent, or the version is older
)

// EvidenceOf returns the evidence of a [*MisreadError], and 0 for other errors.
func EvidenceOf(err error) Evidence {
	if misread, ok := errors.AsType[*MisreadError](err); ok {
		return misread.Evidence
	}
	return 0
}

func (e *MisreadError) Error() string {
	to := e.Absent
	if to == "" {
		to = "NewName"
	}
	return fmt.Sprintf("stored field %[1]q is unknown: run code that has it, or add the upcaster "+
		"eventstore.RenameField(%[2]d, %[1]q, %[3]q) or eventstore.DropField(%[2]d, %[1]q)", e.Field.String(), e.Version, to)
}

// Decode upcasts a payload. It accepts unknown fields, and returns them, only if the payload has the current version and
// every field of the Go type. They were then added or removed, and not renamed. With a [*MisreadError], the other results
// are valid too.
func Decode(chain *upcast.Chain, codec eventstore.Codec, version int, data []byte) (any, []upcast.Dropped, error) {
	value, unknown, err := chain.Decode(codec, version, data)
	if err != nil || len(unknown) == 0 {
		return value, nil, err
	}
	misread := &MisreadError{Field: unknown[0], Version: version}
	if fields, ok := codec.(upcast.FieldCodec); !ok || version != chain.Version() {
		misread.Evidence = Strong
	} else if misread.findAbsent(fields, chain.GoType(), personal.Redacted(data)); misread.Absent == "" {
		return value, unknown, nil
	}
	return value, unknown, misread
}
