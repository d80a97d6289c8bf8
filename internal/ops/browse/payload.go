package browse

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/safetext"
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
	if !utf8.Valid(data) {
		return nil, errors.New("invalid UTF-8")
	}
	var compact bytes.Buffer
	if err := json.Compact(&compact, bytes.TrimPrefix(data, []byte("\ufeff"))); err != nil {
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
