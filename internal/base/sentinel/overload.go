package sentinel

import "errors"

// ErrOverloaded is exported as admission.ErrOverloaded.
var ErrOverloaded = errors.New("admission: overloaded")
