package projection

import "github.com/daybook-go/daybook/internal/projection/mapping"

// These methods give the tests the core of a view. In the library, every program would compile them for each view.

func (v View[K, S]) compile() (*compiled, error)    { return v.untyped().compile() }
func (v View[K, S]) table() (*mapping.Table, error) { return v.untyped().table() }
