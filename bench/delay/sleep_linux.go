package delay

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// sleeper sleeps on a timerfd. An idle Go runtime rounds its own timers up to a millisecond, and a sleeping system call
// would keep a processor from the program that is measured.
type sleeper struct {
	fd   int
	file *os.File
}

func newSleeper() (*sleeper, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	return &sleeper{fd, os.NewFile(uintptr(fd), "timerfd")}, nil
}

func (s *sleeper) sleep(d time.Duration) error {
	if d <= 0 {
		return nil
	}
	if err := unix.TimerfdSettime(s.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil); err != nil {
		return err
	}
	var expirations [8]byte
	_, err := s.file.Read(expirations[:])
	return err
}

func (s *sleeper) close() { s.file.Close() }
