package choices_test

import (
	"encoding/json"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/internal/command/ability"
)

// speedupLog keeps the lines of a JSON log, and decodes those that name a speed-up.
type speedupLog struct {
	mu    sync.Mutex
	text  []byte
	named []ability.Off
}

func (l *speedupLog) Write(line []byte) (int, error) {
	var off ability.Off
	err := json.Unmarshal(line, &off)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text = append(l.text, line...)
	if off.Speedup != "" && !slices.Contains(l.named, off) {
		l.named = append(l.named, off)
	}
	return len(line), err
}

func (l *speedupLog) list() []ability.Off {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.named)
}

func (l *speedupLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.text)
}

func names(named []ability.Off, speedup ability.Speedup) bool {
	return slices.ContainsFunc(named, func(off ability.Off) bool { return off.Speedup == speedup })
}
