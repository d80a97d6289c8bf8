// Package input reads the text and the times of files that people and other programs have written.
package input

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrNotText is the error for input that is neither UTF-8, nor UTF-16 with a byte order mark.
var ErrNotText = errors.New("the text is not UTF-8: save the file as UTF-8")

// Text is the content of a file as UTF-8, without its byte order mark.
type Text struct {
	io.Reader
	converted bool
}

// NewText returns the text of r. Reading does not validate it; call [Text.Check] for each part.
func NewText(r io.Reader) Text {
	src := bufio.NewReader(r)
	first, err := src.Peek(1)
	converted := err == nil && first[0] >= 0xfe // only a byte order mark of UTF-16 begins so
	return Text{transform.NewReader(src, unicode.BOMOverride(transform.Nop)), converted}
}

// Check returns [ErrNotText] unless part is valid text. The conversion from UTF-16 writes U+FFFD for damaged input, so
// that character is valid only in UTF-8.
func (t Text) Check(part []byte) error {
	if !utf8.Valid(part) || bytes.IndexByte(part, 0) >= 0 || t.converted && bytes.ContainsRune(part, utf8.RuneError) {
		return ErrNotText
	}
	return nil
}

// Decode returns the text of a whole file, or [ErrNotText].
func Decode(data []byte) ([]byte, error) {
	text := NewText(bytes.NewReader(data))
	decoded, err := io.ReadAll(text)
	if err != nil || text.Check(decoded) != nil {
		return nil, ErrNotText
	}
	return decoded, nil
}

// TimeForm describes the values of a [Time], for error messages.
const TimeForm = `a time with a zone, such as "2006-01-02T15:04:05Z"`

// Time is a time in RFC 3339, or as SQL databases print it: with a space, or with a shorter offset.
type Time time.Time

// UnmarshalText implements [encoding.TextUnmarshaler].
func (t *Time) UnmarshalText(text []byte) (err error) {
	for _, zone := range []string{"Z07:00", "Z0700", "Z07"} {
		if *(*time.Time)(t), err = time.Parse("2006-01-02T15:04:05"+zone, strings.Replace(string(text), " ", "T", 1)); err == nil {
			break
		}
	}
	return err
}
