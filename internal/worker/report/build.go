package report

import (
	"crypto/rand"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"sync"
)

// BuildID returns a short ID that all processes of one executable share. The first call reads the executable. If that
// fails, the process gets a random ID.
//
// Reflection can detect that a Go type has changed, but not that the body of a function, such as Evolve or
// UnmarshalJSON, has changed. A new build ID shows that it may have.
var BuildID = sync.OnceValue(func() string {
	id, err := executableChecksum()
	if err != nil {
		return rand.Text()
	}
	return id
})

func executableChecksum() (string, error) {
	path, err := os.Executable()
	if err != nil {
		return "", err
	}
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli)) // fast enough for every start
	size, err := io.Copy(sum, file)
	return fmt.Sprintf("%x%08x", size, sum.Sum32()), err
}
