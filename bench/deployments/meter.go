package deployments

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// stat holds some fields of /proc/PID/stat. Times are in ticks of 10 ms.
type stat struct {
	parent             int
	own, endedChildren time.Duration
}

func readStat(pid string) (stat, error) {
	const tick = 10 * time.Millisecond
	text, err := os.ReadFile("/proc/" + pid + "/stat")
	if err != nil {
		return stat{}, fmt.Errorf("read the processor time: %w: use Linux", err)
	}
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:])) // from the third on
	var s stat
	var user, system, childUser, childSystem time.Duration
	_, err = fmt.Sscan(fields[1]+" "+strings.Join(fields[11:15], " "), &s.parent, &user, &system, &childUser, &childSystem)
	s.own, s.endedChildren = (user+system)*tick, (childUser+childSystem)*tick
	return s, err
}

func ownTime() (time.Duration, error) {
	s, err := readStat("self")
	return s.own, err
}

// serverTime returns the processor time of all processes that a PostgreSQL server has had.
func serverTime(postmaster int) (time.Duration, error) {
	for {
		before, beforeErr := readStat(strconv.Itoa(postmaster))
		entries, listErr := os.ReadDir("/proc")
		total := before.own + before.endedChildren
		for _, entry := range entries {
			if s, err := readStat(entry.Name()); err == nil && s.parent == postmaster { // other entries are no processes, or have ended
				total += s.own
			}
		}
		after, afterErr := readStat(strconv.Itoa(postmaster))
		// A session that has ended meanwhile may be missing from total.
		if err := errors.Join(beforeErr, listErr, afterErr); err != nil || after.endedChildren == before.endedChildren {
			return total, err
		}
	}
}

// peakMiB returns the largest resident memory that this process has had.
func peakMiB() (float64, error) {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	var kiB float64
	_, err = fmt.Sscan(rest, &kiB)
	return kiB / 1024, err
}
