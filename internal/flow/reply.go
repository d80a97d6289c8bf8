package flow

// MaxResult is the size limit of a command's encoded result, in bytes.
const MaxResult = 1 << 20

// Replaces reports whether an instance receives a reply in state s to a command whose recorded result is the given one.
// It does not receive a duplicate, and a success is final.
func (s ReplyState) Replaces(recorded ReplyState) bool { return s != recorded && recorded != ReplyDone }
