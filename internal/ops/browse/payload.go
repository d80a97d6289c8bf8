package browse

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/big"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/daybook-go/daybook/internal/base/input"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

const (
	encrypted = "[encrypted]" // replaces a personal value
	maxDepth  = 100
	maxShown  = 64 << 10 // bytes that Indent returns
)

var errDepth = fmt.Errorf("nested deeper than %d levels", maxDepth)

// PayloadJSON converts a stored payload to compact JSON without its Go type. The result is always valid and has only
// printable characters. An empty content type means JSON or MessagePack.
//
// Personal values become "[encrypted]". Values that JSON cannot express become objects whose keys start with "$": $hex
// for bytes, $decimal for their probable meaning, $ext, $protobuf, and $error for a payload that cannot be decoded.
func PayloadJSON(contentType string, data []byte) json.RawMessage {
	format, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	format, _ = stored.ParseContentType(strings.TrimSpace(format))
	convert, placeholder := fromUnknown, appendText(nil, encrypted)
	switch {
	case strings.Contains(format, "proto") && !strings.HasSuffix(format, "json"):
		convert = fromProtobuf
	case len(data) == 0:
		return json.RawMessage("null")
	case strings.HasSuffix(format, "json"):
		convert = fromJSON
	case strings.HasSuffix(format, "msgpack"), (format == "" || personal.IsEnvelope(data)) && !json.Valid(personal.Redacted(data)):
		convert = fromMsgpack
		placeholder, _ = msgpack.Marshal(encrypted) // a string always encodes
	}
	if personal.IsEnvelope(data) {
		var ok bool
		if data, ok = personal.Masked(data, placeholder); !ok {
			return json.RawMessage(`{"$error":"the encrypted payload is damaged"}`)
		}
	}
	out, err := convert(data)
	if err != nil {
		return fmt.Appendf(nil, `{"$error":%s,"$data":%s}`, appendText(nil, "cannot decode the payload: "+err.Error()), appendOpaque(nil, data))
	}
	return out
}

// Undecoded reports whether a result of [PayloadJSON] only restates the stored bytes.
func Undecoded(payload json.RawMessage) bool {
	return bytes.HasPrefix(payload, []byte(`{"$hex"`)) || bytes.HasPrefix(payload, []byte(`{"$error":"cannot decode`))
}

// Indent formats JSON for reading. A document over 64 KiB is cut off, with a note.
func Indent(document json.RawMessage) string {
	if len(document) > maxShown {
		return fmt.Sprintf("%s\n(shortened from %d bytes)", safetext.Truncate(string(document), maxShown), len(document))
	}
	var out bytes.Buffer
	if json.Indent(&out, document, "", "  ") != nil || out.Len() > 4*maxShown {
		return string(document)
	}
	return out.String()
}

func fromUnknown(data []byte) ([]byte, error) {
	if out, err := fromJSON(data); err == nil {
		return out, nil
	}
	return appendOpaque(nil, data), nil
}

// fromJSON preserves the order of keys and the digits of numbers.
func fromJSON(data []byte) (out []byte, err error) {
	text, err := input.Decode(data)
	if err != nil {
		return nil, errors.New("invalid UTF-8")
	}
	var compact bytes.Buffer
	if err := json.Compact(&compact, text); err != nil {
		return nil, err
	}
	depth, quoted, escaped := 0, false, false
	for _, r := range compact.String() {
		switch {
		case escaped, r == '\\':
			escaped = !escaped
		case r == '"':
			quoted = !quoted
		case quoted:
		case r == ']', r == '}':
			depth--
		case r == '[', r == '{':
			if depth++; depth > maxDepth {
				return nil, errDepth
			}
		}
		out = appendRune(out, r)
	}
	return out, nil
}

// PrintableJSON escapes the unprintable characters that JSON permits in strings, and keeps the line breaks between values.
func PrintableJSON(data []byte) string {
	var out []byte
	for _, r := range string(data) {
		if r == '\n' {
			out = append(out, '\n')
		} else {
			out = appendRune(out, r)
		}
	}
	return string(out)
}

func appendRune(out []byte, r rune) []byte {
	if unicode.IsPrint(r) {
		return utf8.AppendRune(out, r)
	}
	for _, unit := range utf16.AppendRune(nil, r) {
		out = fmt.Appendf(out, `\u%04x`, unit)
	}
	return out
}

func appendText(out []byte, text string) []byte {
	if !utf8.ValidString(text) {
		return fmt.Appendf(out, `{"$hex":"%x"}`, text)
	}
	out = append(out, '"')
	for _, r := range text {
		if i := strings.IndexRune("\"\\\n\r\t", r); i >= 0 {
			out = append(out, '\\', `"\nrt`[i])
		} else {
			out = appendRune(out, r)
		}
	}
	return append(out, '"')
}

// appendKey appends any JSON value as the key of an object.
func appendKey(out, key []byte) []byte {
	if key[0] != '"' {
		key = appendText(nil, string(key))
	}
	return append(append(out, key...), ':')
}

// closeList replaces the comma after the last element, if there is one, with a bracket.
func closeList(out []byte, bracket byte) []byte {
	return append(bytes.TrimSuffix(out, []byte(",")), bracket)
}

// appendFloat takes a float32 or float64. NaN and the infinities become strings.
func appendFloat(out []byte, f any) []byte {
	if number, err := json.Marshal(f); err == nil {
		return append(out, number...)
	}
	return appendText(out, fmt.Sprint(f))
}

func isText(data []byte) bool {
	return utf8.Valid(data) && !bytes.ContainsFunc(data, func(r rune) bool { return unicode.IsControl(r) && !strings.ContainsRune("\n\r\t", r) })
}

func appendOpaque(out, data []byte) []byte {
	if isText(data) {
		return appendText(out, string(data))
	}
	return fmt.Appendf(out, `{"$hex":"%x"}`, data)
}

// appendBytes recognizes the output of common MarshalBinary methods. The type is not stored, so each form also
// preserves the bytes.
func appendBytes(out, data []byte) []byte {
	switch number, isDecimal := decimalText(data); {
	case personal.IsEnvelope(data):
		return appendText(out, encrypted)
	case isDecimal:
		return fmt.Appendf(out, `{"$decimal":"%s","$hex":"%x"}`, number, data)
	case len(data) == len(uuid.Nil) && !isText(data):
		return appendText(out, uuid.UUID(data).String())
	}
	return appendOpaque(out, data)
}

// decimalText reads the binary form of shopspring/decimal: a 32-bit exponent and a gob-encoded big.Int.
func decimalText(data []byte) (string, bool) {
	const limit = 64 // of the size and the exponent
	var digits big.Int
	if len(data) < 5 || len(data) > limit || len(data) > 5 && data[5] == 0 || digits.GobDecode(data[4:]) != nil {
		return "", false
	}
	exponent := int(int32(binary.BigEndian.Uint32(data)))
	if exponent < -limit || exponent > limit {
		return "", false
	}
	number, _ := new(big.Rat).SetString(fmt.Sprintf("%de%d", &digits, exponent))
	return number.FloatString(max(-exponent, 0)), true
}

// msgpackReader converts value by value, which preserves the order of fields and allocates nothing for a false length.
type msgpackReader struct {
	*msgpack.Decoder
	rest *bytes.Buffer // the Decoder does not read ahead
}

func fromMsgpack(data []byte) ([]byte, error) {
	rest := bytes.NewBuffer(data)
	out, err := msgpackReader{msgpack.NewDecoder(rest), rest}.value(nil, 0)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	} else if err == nil && rest.Len() > 0 {
		err = errors.New("extra bytes after the value")
	}
	return out, err
}

func (r msgpackReader) value(out []byte, depth int) ([]byte, error) {
	switch c, err := r.PeekCode(); {
	case err != nil:
		return nil, err
	case depth > maxDepth:
		return nil, errDepth
	case msgpcode.IsFixedMap(c), c == msgpcode.Map16, c == msgpcode.Map32:
		return r.object(out, depth)
	case msgpcode.IsFixedArray(c), c == msgpcode.Array16, c == msgpcode.Array32:
		n, err := r.DecodeArrayLen()
		for out = append(out, '['); n > 0 && err == nil; n-- {
			out, err = r.value(out, depth+1)
			out = append(out, ',')
		}
		return closeList(out, ']'), err
	case msgpcode.IsString(c):
		text, err := r.take(r.DecodeBytesLen())
		return appendText(out, string(text)), err
	case msgpcode.IsBin(c):
		data, err := r.take(r.DecodeBytesLen())
		return appendBytes(out, data), err
	case msgpcode.IsExt(c):
		return r.extension(out)
	}
	scalar, err := r.DecodeInterface()
	switch scalar.(type) {
	case nil:
		return append(out, "null"...), err
	case float32, float64:
		return appendFloat(out, scalar), err
	}
	return fmt.Append(out, scalar), err
}

func (r msgpackReader) object(out []byte, depth int) ([]byte, error) {
	n, err := r.DecodeMapLen()
	for out = append(out, '{'); n > 0 && err == nil; n-- {
		var key []byte
		// Keys nest less deeply than values, because each level doubles their escapes.
		if key, err = r.value(nil, max(depth+1, maxDepth-2)); err == nil {
			out, err = r.value(appendKey(out, key), depth+1)
			out = append(out, ',')
		}
	}
	return closeList(out, '}'), err
}

func (r msgpackReader) extension(out []byte) ([]byte, error) {
	const timestamp = -1
	encoded := r.rest.Bytes()
	kind, size, err := r.DecodeExtHeader()
	data, err := r.take(size, err)
	if err != nil || kind != timestamp {
		return fmt.Appendf(out, `{"$ext":%d,"$hex":"%x"}`, kind, data), err
	}
	var t time.Time
	err = msgpack.Unmarshal(encoded, &t)
	return appendText(out, t.UTC().Format(time.RFC3339Nano)), err
}

// take reads the content that follows a length.
func (r msgpackReader) take(n int, err error) ([]byte, error) {
	if err != nil || n < 0 || n > r.rest.Len() {
		return nil, io.ErrUnexpectedEOF
	}
	return r.rest.Next(n), nil
}

func fromProtobuf(data []byte) ([]byte, error) {
	message, err := protobufMessage(data, 0)
	return fmt.Appendf(nil, `{"$protobuf":%s}`, message), err
}

// protobufMessage returns the wire values by field number. Names and types are not stored.
func protobufMessage(data []byte, depth int) ([]byte, error) {
	fields := map[protowire.Number][][]byte{}
	for len(data) > 0 {
		number, kind, size := protowire.ConsumeField(data)
		if size < 0 {
			return nil, errors.New("malformed protobuf field")
		}
		_, _, tag := protowire.ConsumeTag(data)
		fields[number] = append(fields[number], protobufValue(kind, data[tag:size], depth))
		data = data[size:]
	}
	out := []byte{'{'}
	for _, number := range slices.Sorted(maps.Keys(fields)) {
		format := `"%d":%s,`
		if len(fields[number]) > 1 {
			format = `"%d":[%s],`
		}
		out = fmt.Appendf(out, format, number, bytes.Join(fields[number], []byte(",")))
	}
	return closeList(out, '}'), nil
}

func protobufValue(kind protowire.Type, data []byte, depth int) []byte {
	const maxMessages = 16 // each level copies its content
	switch kind {
	case protowire.VarintType:
		n, _ := protowire.ConsumeVarint(data)
		return fmt.Append(nil, int64(n))
	case protowire.BytesType:
		data, _ = protowire.ConsumeBytes(data)
		// A newline is also the tag of field 1.
		if depth < maxMessages && (!isText(data) || bytes.HasPrefix(data, []byte("\n"))) {
			if message, err := protobufMessage(data, depth+1); err == nil {
				return message
			}
		}
		return appendOpaque(nil, data)
	}
	return fmt.Appendf(nil, `{"$hex":"%x"}`, data)
}
