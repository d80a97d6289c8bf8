package eventstore

import (
	"fmt"

	"github.com/daybook-go/daybook/eventstore/internal/codec"
)

// Codec encodes and decodes event payloads. The built-in codecs are [Msgpack], [JSON] and [MsgpackJSONTags]. Use
// [EncodedAs] to choose the codec of an event type.
//
// Payloads are stored permanently, so a codec must be able to read everything that it has ever written under its
// content type. It must encode equal values as equal bytes, because a retried append is recognized by its content. It
// must be safe for concurrent use.
type Codec interface {
	// ContentType returns the media type that is stored with each event and selects the codec for decoding.
	ContentType() string
	// Marshal encodes v, which is a value or a pointer to one. It must not modify v. The caller owns the result.
	Marshal(v any) ([]byte, error)
	// Unmarshal decodes data into the variable that v points to, replacing its value. It must not retain data or v.
	Unmarshal(data []byte, v any) error
}

// Every catalog can read the built-in codecs. A type that they cannot store without loss is rejected when it is
// registered. Both follow these rules:
//
//	feature             rule
//	field names         the Go name, or the name in the codec's tag (`msgpack:"x"`, `json:"x"`)
//	unknown fields      ignored; declare a renamed or removed field with RenameField or DropField
//	missing fields      decoded as zero
//	integers            any value; a stored value that overflows the Go type is an error
//	floats              any value, except NaN and infinities in JSON; a stored integer is accepted if it converts exactly
//	strings             any bytes; JSON rejects invalid UTF-8 when encoding, and lone surrogates when decoding
//	time.Time           stored to the nanosecond, without its zone, and decoded in UTC; a stored command keeps the zone
//	nil and empty       distinct for slices, maps and []byte; nil pointers stay nil; a scalar decodes nil as zero
//	omitempty           an empty slice or map is decoded as nil
//	maps                written in key order; keys are strings, integers or types with marshal methods
//	embedded structs    their fields are inlined; an embedded pointer needs `msgpack:",noinline"` or `json:"name"`
//	json options        JSON inlines a struct with `json:",embed"`. It refuses that option on other types, and `format`
//	marshal methods     need the matching unmarshal method. Msgpack uses the first of EncodeMsgpack, MarshalMsgpack,
//	                    MarshalBinary (or else AppendBinary) and MarshalText (or else AppendText). JSON uses the first of
//	                    MarshalJSONTo, MarshalJSON, AppendText and MarshalText
//	malformed data      trailing bytes, truncated bytes and nesting deeper than 1000 levels are errors
//	unsupported types   interfaces (the concrete type is not stored), channels, functions, complex numbers,
//	                    pointers to pointers, slices or maps (nil would be ambiguous), unexported fields (unless
//	                    tagged "-"), duplicate field names, times as map keys, big.Float (its text loses digits)
//
// JSON inherits three exceptions from encoding/json, which matter only after a Go type has changed:
//
//   - If a stored array is longer than the Go array, the extra elements are dropped.
//   - A stored integer above 2^53 is rounded when it is decoded into a float.
//   - Field names are matched case-insensitively if there is no exact match.
var (
	// Msgpack is the default codec. Its content type is application/msgpack.
	Msgpack Codec = codec.NewMsgpack(invalidArgument)
	// JSON suits payloads that people or other systems read in the database. Its content type is application/json.
	// A payload with personal values has that content type too, but is an encrypted envelope and not JSON.
	JSON Codec = codec.NewJSON(invalidArgument)
)

// MsgpackJSONTags is [Msgpack] for types that describe their fields with json tags, which Msgpack ignores:
//
//   - A field tagged json:"-" is not stored, unless a msgpack tag gives it a name.
//   - The stored name comes from the json tag, then the msgpack tag, then the Go field.
//   - The options omitempty and omitzero apply, except to structs and arrays.
//   - A field tagged msgpack:"-" is not stored, whatever its json tag says.
//
// The options "string" and "embed", and the marshal methods for JSON, are not used.
//
// An existing type can switch to it with [EncodedAs]. Its earlier events are still read by Msgpack's rules, including
// their json:"-" fields. New events have the content type application/vnd.daybook.json-tags+msgpack. Every catalog
// reads it; a release of Daybook without this codec returns a [*DecodeError], so upgrade all readers first.
var MsgpackJSONTags Codec = codec.NewMsgpackJSONTags(invalidArgument)

// builtinCodec returns the built-in codec that reads contentType.
func builtinCodec(contentType string) (Codec, bool) {
	for _, c := range [...]Codec{Msgpack, JSON, MsgpackJSONTags} {
		if c.ContentType() == contentType {
			return c, true
		}
	}
	return nil, false
}

func invalidArgument(field string, v any, reason, remedy string) error {
	return &InvalidError{Field: field, Value: fmt.Sprintf("%T", v), Reason: reason, Remedy: remedy}
}
