package table

import (
	"bytes"
	"io"
)

// paddingTrimmer is a reader that drops the spaces around a quoted field, which the CSV parser would reject.
type paddingTrimmer struct {
	src       io.Reader
	separator byte
	out       bytes.Buffer
	err       error // returned once out is empty

	inField, quoted bool
	closed          bool // the last byte written is a closing quote
	spaces          int  // number of spaces held back until it is clear whether they are padding
}

func (u *paddingTrimmer) Read(p []byte) (int, error) {
	for u.out.Len() == 0 && len(p) > 0 {
		if u.err != nil {
			return 0, u.err
		}
		var n int
		n, u.err = u.src.Read(p)
		for _, c := range p[:n] {
			u.scanByte(c)
		}
	}
	return u.out.Read(p)
}

func (u *paddingTrimmer) scanByte(c byte) {
	if c == ' ' && (!u.inField || u.closed) && u.spaces < MaxField {
		u.spaces++
		return
	}
	ends := !u.quoted && (c == u.separator || c == '\n')
	if padding := u.closed && ends || !u.inField && c == '"'; !padding {
		u.out.Write(bytes.Repeat([]byte(" "), u.spaces))
	}
	u.out.WriteByte(c)
	u.quoted = u.quoted != (c == '"')
	u.inField, u.closed, u.spaces = !ends, c == '"' && !u.quoted, 0
}
