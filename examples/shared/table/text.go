package table

import (
	"bufio"
	"bytes"
	"io"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
)

// Text is the content of a file as UTF-8, with LF line ends and no byte order mark.
type Text struct {
	src     io.Reader
	utf16   bool
	afterCR bool
}

// Decode detects the encoding of r and returns its text. Reading does not validate the text; use [Text.Check].
func Decode(r io.Reader) (*Text, error) {
	src := bufio.NewReader(r)
	start, err := src.Peek(4)
	if err != nil && err != io.EOF {
		return nil, err
	}
	has := func(prefix string) bool { return bytes.HasPrefix(start, []byte(prefix)) }
	// ASCII in UTF-16 has a NUL in every other byte.
	nulsFrom := func(i int) bool { return len(start) == 4 && start[i] == 0 && start[i+2] == 0 }
	order := unicode.LittleEndian
	switch {
	case has("PK\x03\x04"), has("\xd0\xcf\x11\xe0"):
		return nil, &Error{Line: 1, Reason: "the file is a workbook or an archive", Remedy: "save the sheet as CSV"}
	case has("\xff\xfe\x00\x00"), has("\x00\x00\xfe\xff"):
		return nil, &Error{Line: 1, Reason: "the file is UTF-32", Remedy: saveAsUTF8}
	case has("\ufeff"):
		_, err := src.Discard(len("\ufeff"))
		return &Text{src: src}, err
	case has("\xfe\xff"), nulsFrom(0):
		order = unicode.BigEndian
	case !has("\xff\xfe") && !nulsFrom(1):
		return &Text{src: src}, nil
	}
	return &Text{src: unicode.UTF16(order, unicode.UseBOM).NewDecoder().Reader(src), utf16: true}, nil
}

func (t *Text) Read(p []byte) (int, error) {
	n, err := t.src.Read(p)
	out := p[:0]
	for _, c := range p[:n] {
		switch {
		case c == '\r':
			out = append(out, '\n')
		case c != '\n' || !t.afterCR:
			out = append(out, c)
		}
		t.afterCR = c == '\r'
	}
	return len(out), err
}

const saveAsUTF8 = "save the file as UTF-8"

// Check reports why s, a part of t, is not valid text. Both results are empty if it is valid.
func (t *Text) Check(s string) (reason, remedy string) {
	switch {
	case strings.IndexByte(s, 0) >= 0:
		return "the text has a NUL byte", "the file is damaged or is not text: export it again"
	case !utf8.ValidString(s):
		return "the text has bytes that are not UTF-8", saveAsUTF8
	case t.utf16 && strings.ContainsRune(s, utf8.RuneError): // the decoder's substitute for invalid input
		return "the text has bytes that are not UTF-16", "the file is damaged or cut off: export it again"
	}
	return "", ""
}
