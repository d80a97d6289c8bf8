package flow

// Copier is a machine whose commands can run as local steps. Those need a trial reaction on a copy of the instance.
type Copier interface {
	// Copy returns an instance that shares no mutable memory with i.
	Copy(i *Instance) (*Instance, error)
}
