package main

import (
	"fmt"
	"io"
	"os"

	"github.com/schollz/progressbar/v3"
)

// progress shows how much of a file has been read. The importer passes each chunk that it reads to Write.
type progress interface {
	io.Writer
	done()
}

// newProgress returns a progress bar if stderr is a terminal, and line-based progress otherwise.
func newProgress(stderr io.Writer, file *os.File) progress {
	size := int64(-1)
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
		size = info.Size()
	}
	if isTerminal(stderr) {
		return barProgress{progressbar.NewOptions64(size,
			progressbar.OptionSetWriter(stderr), progressbar.OptionSetDescription("importing "+file.Name()),
			progressbar.OptionShowBytes(true), progressbar.OptionUseANSICodes(true), progressbar.OptionClearOnFinish())}
	}
	fmt.Fprintf(stderr, "importing %s\n", file.Name())
	return &lineProgress{stderr: stderr, size: size}
}

func isTerminal(w io.Writer) bool {
	file, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := file.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

type barProgress struct{ *progressbar.ProgressBar }

// Write ignores drawing errors, which must not fail an import.
func (b barProgress) Write(p []byte) (int, error) {
	_, _ = b.ProgressBar.Write(p)
	return len(p), nil
}

func (b barProgress) done() { _ = b.Finish() }

// lineProgress prints a line for each quarter of the file, or for each megabyte if the size is unknown.
type lineProgress struct {
	stderr     io.Writer
	size, read int64
	lastStep   int64
}

func (l *lineProgress) Write(p []byte) (int, error) {
	l.read += int64(len(p))
	if l.size > 0 {
		if quarter := 4 * l.read / l.size; quarter > l.lastStep {
			l.lastStep = quarter
			fmt.Fprintf(l.stderr, "read %d%%\n", 25*quarter)
		}
	} else if megabyte := l.read >> 20; megabyte > l.lastStep {
		l.lastStep = megabyte
		fmt.Fprintf(l.stderr, "read %d MB\n", megabyte)
	}
	return len(p), nil
}

func (l *lineProgress) done() {}
