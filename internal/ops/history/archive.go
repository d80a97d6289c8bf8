package history

import (
	"bufio"
	"cmp"
	"compress/flate"
	"encoding/binary"
	"hash/crc32"
	"io"
	"os"
)

const (
	// gzipHeader names DEFLATE, and has no time and no options.
	gzipHeader = "\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff"
	// finalBlock is an empty, stored block that ends a DEFLATE stream.
	finalBlock = "\x01\x00\x00\xff\xff"
	// endSize covers finalBlock, and gzip's checksum and length of the text.
	endSize = int64(len(finalBlock) + 4 + 4)
)

// checksum is the CRC-32 and the number of the bytes that were written to it.
type checksum struct {
	crc  uint32
	size int64
}

func (c *checksum) Write(p []byte) (int, error) {
	c.crc = crc32.Update(c.crc, crc32.IEEETable, p)
	c.size += int64(len(p))
	return len(p), nil
}

// archive writes a gzip file that can be continued without compressing its text again. Package gzip could only add a
// second member, and a reader that stops after the first would lose events without an error.
type archive struct {
	out          *bufio.Writer // keeps its first error until Flush
	deflate      *flate.Writer
	text, stored checksum
}

// newArchive starts an archive in w. Unless size is 0, it begins with the text of the archive of that size at path.
func newArchive(w io.Writer, path string, size int64) (*archive, error) {
	a := new(archive)
	a.out = bufio.NewWriterSize(io.MultiWriter(w, &a.stored), 256<<10)
	a.deflate, _ = flate.NewWriter(a.out, flate.BestSpeed) // the level is valid
	if size == 0 {
		_, err := a.out.WriteString(gzipHeader)
		return a, err
	}
	old, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer old.Close()
	if _, err := io.CopyN(a.out, old, size-endSize); err != nil {
		return nil, err
	}
	var end [endSize]byte
	_, err = io.ReadFull(old, end[:])
	a.text.crc = binary.LittleEndian.Uint32(end[len(finalBlock):])
	a.text.size = int64(binary.LittleEndian.Uint32(end[len(finalBlock)+4:]))
	return a, err
}

func (a *archive) Write(p []byte) (int, error) {
	_, _ = a.text.Write(p) // cannot fail
	return a.deflate.Write(p)
}

// finish ends the archive, and returns the size and the CRC-32 of the file.
func (a *archive) finish() (size int64, crc uint32, err error) {
	err = a.deflate.Flush() // ends the last block at a whole byte
	end := binary.LittleEndian.AppendUint32([]byte(finalBlock), a.text.crc)
	end = binary.LittleEndian.AppendUint32(end, uint32(a.text.size))
	_, _ = a.out.Write(end)
	err = cmp.Or(err, a.out.Flush())
	return a.stored.size, a.stored.crc, err
}
