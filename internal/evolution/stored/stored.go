// Package stored decodes saga state and commands that another release may have written. It is stricter than the
// decoding of events, because a wrongly decoded state or command causes wrong actions. It returns an error if a stored
// field may have been renamed.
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

// NewChain validates the upcasters of a saga state or command type, and returns their chain.
func NewChain(t reflect.Type, codec eventstore.Codec, steps []eventstore.TypeOption) (*upcast.Chain, error) {
	d := upcast.Declared(steps)
	if len(d.Steps) != len(steps) {
		return nil, errors.New("an option is not an upcaster: pass only RenameField, DropField and Upcast")
	}
	return upcast.NewChain(t, codec, d.Steps, eventstore.Msgpack, eventstore.JSON, eventstore.MsgpackJSONTags)
}

// versionSuffix joins a content type and a schema version above 1, as in "application/json+daybook-v2". The version is
// not a media type parameter, because releases without upcasters ignore parameters and would misread the payload.
const versionSuffix = "+daybook-v"

// ContentType returns the content type of payloads in the chain's current version.
func ContentType(chain *upcast.Chain) string {
	if chain.Version() == 1 {
		return chain.Codec().ContentType()
	}
	return chain.Codec().ContentType() + versionSuffix + strconv.Itoa(chain.Version())
}

// ParseContentType reverses [ContentType]. If the version is malformed, it returns the whole text as base, which then
// matches no codec.
func ParseContentType(contentType string) (base string, version int) {
	if base, number, found := strings.Cut(contentType, versionSuffix); found {
		if version, err := strconv.Atoi(number); err == nil && version > 1 {
			return base, version
		}
	}
	return contentType, 1
}

// MisreadError reports a stored field that the Go type lacks. The field may have been renamed, or would be lost when
// the value is written back.
type MisreadError struct {
	Field    upcast.Dropped
	Version  int    // the schema version of the payload
	Absent   string // a field of the Go type that the payload lacks, if any
	Evidence Evidence
}

// Evidence says how likely it is that an unknown stored field was renamed, and not just removed.
type Evidence int

// The grades of evidence.
const (
	Weak   Evidence = iota + 1 // the payload lacks no field of the Go type, except omitempty fields
	Strong                     // the payload lacks a field that is always written or could hold the unknown value, or has an older version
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

// Decode decodes and upcasts a payload, and returns the stored fields that the Go type lacks. Such fields are no error
// if the payload has the current version and has every field of the Go type, because they cannot have been renamed
// then. Otherwise Decode returns a [*MisreadError], and the other results are still valid.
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
