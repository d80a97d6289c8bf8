package commandhttp

import (
	"bytes"
	"cmp"
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/base/safetext"
)

// slowBodyThreshold is the upload time above which a request's duration says more about the client than about the
// server.
const slowBodyThreshold = 100 * time.Millisecond

// readBody reads the request body, which must be declared as uncompressed JSON.
func (req *request) readBody(w http.ResponseWriter) ([]byte, error) {
	r, cfg := req.r, req.api.cfg
	// Join repeated headers, so that they are rejected. A proxy might have honoured a different one.
	contentType := strings.Join(r.Header.Values("Content-Type"), ", ")
	mediaType, params, err := mime.ParseMediaType(contentType)
	charset := params["charset"]
	if err != nil || mediaType != "application/json" || charset != "" && !strings.EqualFold(charset, "utf-8") {
		return nil, &Problem{Kind: kindMediaType, Field: "Content-Type", Value: Shorten(contentType)}
	}
	if coding := strings.Join(r.Header.Values("Content-Encoding"), ", "); coding != "" && !strings.EqualFold(coding, "identity") {
		return nil, &Problem{Kind: kindMediaType, Field: "Content-Encoding", Value: Shorten(coding)}
	}
	tooLarge := tooLargeProblem(cfg.MaxBody)
	if r.ContentLength > cfg.MaxBody {
		return nil, tooLarge
	}
	began := time.Now()
	// A slow upload must not hold a slot indefinitely. Not every ResponseWriter supports deadlines.
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(began.Add(cfg.BodyTime))
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, cfg.MaxBody))
	req.unmeasured = req.unmeasured || time.Since(began) > slowBodyThreshold
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		return nil, tooLarge
	case err != nil:
		return nil, &Problem{Kind: kindSyntax, Detail: "the body was incomplete, or took too long to arrive", Remedy: "send the complete body"}
	case !utf8.Valid(body):
		return nil, &Problem{Kind: kindSyntax, Detail: "the body is not UTF-8", Remedy: "encode it in UTF-8"}
	}
	_ = control.SetReadDeadline(time.Time{})
	return body, nil
}

func tooLargeProblem(limit int64) *Problem {
	return &Problem{Kind: kindTooLarge, Detail: fmt.Sprintf("the body has more than %d bytes", limit)}
}

// checkNoBody rejects a request that has a body. Ignoring the body would hide a mistake of the client.
func (req *request) checkNoBody(w http.ResponseWriter) error {
	var one [1]byte
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Now().Add(req.api.cfg.BodyTime))
	n, err := io.ReadFull(req.r.Body, one[:])
	if n > 0 || err != nil && !errors.Is(err, io.EOF) {
		return &Problem{Kind: kindSyntax, Detail: "this endpoint does not accept a body", Remedy: "send the request without a body"}
	}
	_ = control.SetReadDeadline(time.Time{})
	return nil
}

// bodyOptions read the types of a program as encoding/json does, but accept no text whose meaning is in doubt.
var bodyOptions = json.JoinOptions(jsonv1.DefaultOptionsV1(), jsonv1.ReportErrorsWithLegacySemantics(false),
	json.RejectUnknownMembers(true), jsontext.AllowDuplicateNames(false), jsontext.AllowInvalidUTF8(false))

// DecodeJSON decodes a body that holds exactly one JSON value. It rejects null, unknown and repeated fields, and invalid
// Unicode. Its error is a [*Problem] that describes the mistake and becomes a 400 response. A Problem from an unmarshal
// method is returned unchanged.
func DecodeJSON[C any](body []byte) (C, error) {
	var out C
	switch string(bytes.TrimSpace(body)) {
	case "":
		return out, &Problem{Kind: kindSyntax, Detail: "the body is empty", Remedy: "send JSON"}
	case "null": // it would decode to the zero command
		return out, &Problem{Kind: kindSyntax, Detail: "the body is null", Remedy: "send a JSON object with the fields of the command"}
	}
	if err := json.Unmarshal(body, &out, bodyOptions); err != nil {
		return out, cmp.Or(checkEscapes(body), decodeProblem(body, err))
	}
	return out, nil
}

// kindNames has a phrase for the first byte of each kind of JSON value.
var kindNames = map[jsontext.Kind]string{
	'n': "null", 'f': "a boolean", 't': "a boolean", '"': "a string", '0': "a number", '{': "an object", '[': "an array",
}

// describeJSONType describes the JSON values that decode into t.
func describeJSONType(t reflect.Type) string {
	if t == nil {
		return "another type"
	}
	if roundtrip.Has(t, roundtrip.UnmarshalText) {
		return "a string"
	}
	switch t.Kind() {
	case reflect.Bool:
		return "a boolean"
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return fmt.Sprintf("an integer of at most %d bits", t.Bits())
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64, reflect.Uintptr:
		return fmt.Sprintf("an integer of at most %d bits, 0 or more", t.Bits())
	case reflect.Float32, reflect.Float64:
		return "a number"
	case reflect.Slice, reflect.Array:
		if t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8 {
			return "a string in base64"
		}
		return "an array"
	case reflect.Struct, reflect.Map:
		return "an object"
	case reflect.String:
		return "a string"
	}
	return "another type"
}

const unknownMember = "there is no such member"

func decodeProblem(body []byte, err error) error {
	if p, ok := errors.AsType[*Problem](err); ok { // from an unmarshal method
		return p
	}
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok && syntax.Err != nil {
		if errors.Is(err, jsontext.ErrDuplicateName) {
			return &Problem{Kind: kindSyntax, Field: fieldAt(syntax.JSONPointer), Detail: "the member appears more than once", Remedy: "send it once"}
		}
		if jsontext.NewDecoder(bytes.NewReader(body)).SkipValue() == nil {
			return &Problem{Kind: kindSyntax, Detail: "there is extra data after the JSON value", Remedy: "send one value"}
		}
		return &Problem{Kind: kindSyntax, Detail: "the body is not valid JSON: " + Shorten(syntax.Err.Error()), Remedy: "send JSON"}
	}
	wrong, ok := errors.AsType[*json.SemanticError](err)
	if !ok {
		return err
	}
	p := &Problem{Kind: kindSyntax, Field: fieldAt(wrong.JSONPointer), Remedy: "write " + describeJSONType(wrong.GoType)}
	switch {
	case errors.Is(err, json.ErrUnknownName):
		p.Field = Shorten(wrong.JSONPointer.LastToken())
		p.Detail, p.Remedy = unknownMember, "remove it, or check its spelling"
	case wrong.JSONKind == '0' && len(wrong.JSONValue) > 0:
		p.Detail = "the number " + Shorten(string(wrong.JSONValue)) + " does not fit"
	case wrong.Err == nil, wrong.JSONKind != '"' && describeJSONType(wrong.GoType) == "a string":
		p.Detail = cmp.Or(kindNames[wrong.JSONKind], "the value") + " is not valid here"
	default:
		p.Detail, p.Remedy = Shorten(wrong.Err.Error()), "use the format that the API documents"
	}
	return p
}

// fieldAt returns the path of a member with dots, such as "lines.0.count".
func fieldAt(pointer jsontext.Pointer) string {
	return Shorten(strings.Join(slices.Collect(pointer.Tokens()), "."))
}

// An event can store any string, but a view cannot store NUL or invalid UTF-8. The API rejects such text before the
// append, because afterwards the event would block the view's key.

func invalidTextProblem(field string) *Problem {
	return &Problem{
		Kind: kindSyntax, Field: Shorten(field), Detail: "the text has a NUL character or is not valid Unicode", Remedy: "remove the character, or encode binary data as base64",
	}
}

// checkEscapes rejects a JSON body with an escaped NUL, or with half a surrogate pair, which decoders replace with
// U+FFFD.
func checkEscapes(body []byte) error {
	lenient := jsontext.AllowDuplicateNames(true)
	if !bytes.Contains(body, []byte(`\u`)) || !jsontext.Value(body).IsValid(lenient, jsontext.AllowInvalidUTF8(true)) {
		return nil
	}
	d := jsontext.NewDecoder(bytes.NewReader(body), lenient)
	for {
		token, err := d.ReadToken()
		if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
			return invalidTextProblem(outerMember(syntax.JSONPointer))
		} else if err != nil { // the end of the body
			return nil
		}
		if token.Kind() == '"' && strings.ContainsRune(token.String(), 0) {
			return invalidTextProblem(outerMember(d.StackPointer()))
		}
	}
}

// outerMember returns the name of the top-level member that contains pointer, or "".
func outerMember(pointer jsontext.Pointer) string {
	for name := range pointer.Tokens() {
		return name
	}
	return ""
}

// invalidField returns a problem for a query parameter or header that contains NUL or invalid UTF-8, or nil if all are
// valid.
func invalidField(fields map[string][]string) *Problem {
	for name, values := range fields {
		if !safetext.Valid(name) || slices.ContainsFunc(values, func(v string) bool { return !safetext.Valid(v) }) {
			return invalidTextProblem(name)
		}
	}
	return nil
}

// checkText rejects a command with text that a view could not store.
func checkText(command any) (err error) {
	roundtrip.Walk(reflect.ValueOf(command), func(v reflect.Value, path roundtrip.Path) bool {
		if err == nil && v.Kind() == reflect.String && !safetext.Valid(v.String()) {
			err = invalidTextProblem(strings.TrimPrefix(path.String(), "."))
		}
		return err == nil
	})
	return err
}

// checkPath rejects path values that cannot be part of a stream ID.
func checkPath(r *http.Request) error {
	const limit = 400
	for rest := r.Pattern; ; {
		_, after, found := strings.Cut(rest, "{")
		if !found {
			return nil
		}
		name, after, _ := strings.Cut(after, "}")
		rest = after
		name = strings.TrimSuffix(name, "...")
		switch value := r.PathValue(name); {
		case len(value) > limit:
			return &Problem{Kind: kindSyntax, Field: name, Value: Shorten(value), Detail: "the value is too long", Remedy: "shorten it"}
		case !safetext.Valid(value):
			return &Problem{
				Kind: kindSyntax, Field: name, Value: Shorten(value), Detail: "the value has a NUL character or is not valid UTF-8",
				Remedy: "send UTF-8 text, percent-encoded",
			}
		}
	}
}
