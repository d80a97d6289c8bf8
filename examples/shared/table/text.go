package table

import (
	"bufio"
	"io"

	"github.com/daybook-go/daybook/internal/base/input"
)

// Text is the content of a file as UTF-8, with LF line ends and no byte order mark.
type Text struct {
	src     input.Text
	afterCR bool
}

// Decode returns the text of r. Reading does not validate the text; use [Text.Check].
func Decode(r io.Reader) (*Text, error) {
	src := bufio.NewReader(r)
	start, err := src.Peek(4)
	if err != nil && err != io.EOF {
		return nil, err
	}
	if string(start) == "PK\x03\x04" || string(start) == "\xd0\xcf\x11\xe0" {
		return nil, &Error{Line: 1, Reason: "the file is a workbook or an archive", Remedy: "save the sheet as CSV"}
	}
	return &Text{src: input.NewText(src)}, nil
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

// Check reports why s, a part of t, is not valid text. Both results are empty if it is valid.
func (t *Text) Check(s string) (reason, remedy string) {
	if t.src.Check([]byte(s)) != nil {
		return "the text is not UTF-8, or has a NUL byte", "save the file as UTF-8, or export it again if it is damaged"
	}
	return "", ""
}
