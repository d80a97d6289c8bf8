//go:build (!unix && !windows) || aix || solaris

package history

import (
	"errors"
	"os"
)

func tryLock(string) (*os.File, error) { return nil, errors.ErrUnsupported }
