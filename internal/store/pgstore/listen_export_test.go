package pgstore

// NeedNotifications makes a running store listen until release is called.
func (s *Store) NeedNotifications() (release func()) { return s.tail.Demands.Need.Hold() }

// HasStandby is the check that the listening connection makes.
var HasStandby = (*Store).hasStandby
