package eventstore

import (
	"fmt"

	"github.com/daybook-go/daybook/eventstore/internal/codec"
)

// Codec turns Go values into payload bytes and back. [Msgpack] and [JSON] come with the package; another one is given
// to a type with [EncodedAs].
//
// The bytes are stored for ever, so a codec must read whatever it has ever written under its content type, write equal
// values as equal bytes (a repeated append is recognised by its content), and be safe for concurrent use.
type Codec interface {
	// ContentType is stored with every event and chooses the codec that reads it back.
	ContentType() string
	// Marshal returns the bytes of v, which the caller owns. v is a value or a pointer to one, and is not changed.
	Marshal(v any) ([]byte, error)
	// Unmarshal replaces what v points to by the value in data. It keeps neither data nor v.
	Unmarshal(data []byte, v any) error
}

// The codecs that every catalog can read. Both keep the same rules, and refuse a type when it is registered rather
// than lose a part of its values later:
//
//	what                          rule
//	field names                   the Go field's name, or the name in the codec's own tag (`msgpack:"x"`, `json:"x"`)
//	unknown / missing fields      ignored / zero; declare a renamed or removed field with RenameField or DropField
//	integers                      every value of the Go type; a stored one that does not fit is an error, never wrapped
//	floats                        every value; stored integers are accepted if they are exact. JSON refuses NaN and infinities
//	text                          any bytes; JSON refuses invalid UTF-8 when writing, and lone surrogates when reading
//	time.Time                     the instant, to the nanosecond; always UTC afterwards, the zone is not kept
//	nil and empty                 kept apart for slices, maps, []byte; nil pointers stay nil; a stored nil is a zero scalar
//	omitempty                     the user's own choice: empty comes back as nil
//	maps                          keys: text, integers, or types that marshal themselves; written in order of their keys
//	embedded structs              their fields are stored as if they were the outer struct's; pointers need a name (below)
//	types with own marshalling    both directions are required; in msgpack EncodeMsgpack, MarshalMsgpack, MarshalBinary or
//	                              MarshalText (in this order), in JSON MarshalJSON or MarshalText
//	trailing or truncated bytes   an error, like values nested deeper than 1000
//	refused                       interfaces (the concrete type is not on the wire), channels, functions, complex numbers,
//	                              pointers to pointers, slices or maps (nil would be ambiguous), unexported fields (unless
//	                              tagged "-"), two fields of one name, times as map keys, big.Float (its text loses digits)
//
// An embedded pointer is stored under a name: `msgpack:",noinline"` or `json:"name"`.
//
// Three things differ in JSON because encoding/json does so, all of them only after a type was changed: surplus elements
// of a stored array longer than the Go array are dropped, a stored integer beyond 2^53 is rounded in a float field, and
// a field name is matched without regard to case when no exact one exists.
var (
	// Msgpack is the default codec, content type application/msgpack.
	Msgpack Codec = codec.NewMsgpack(invalidArgument)
	// JSON is for payloads that people or other systems read in the database, content type application/json.
	JSON Codec = codec.NewJSON(invalidArgument)
)

// MsgpackJSONTags is [Msgpack] for types that describe their fields with json tags, which Msgpack ignores:
//
//   - A field tagged json:"-" is not stored, unless a msgpack tag gives it a name.
//   - The stored name comes from the json tag, then the msgpack tag, then the Go field.
//   - The options omitempty and omitzero apply, except to structs and arrays.
//   - A field tagged msgpack:"-" is not stored, whatever its json tag says.
//
// The option "string" and MarshalJSON methods are not used.
//
// An existing type can switch to it with [EncodedAs]. Its earlier events are still read by Msgpack's rules, including
// their json:"-" fields. New events have the content type application/vnd.daybook.json-tags+msgpack. Every catalog
// reads it; a release of Daybook without this codec returns a [*DecodeError], so upgrade all readers first.
var MsgpackJSONTags Codec = codec.NewMsgpackJSONTags(invalidArgument)

// builtinCodec returns the codec of this package that reads contentType.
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
