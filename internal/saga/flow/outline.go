package flow

// Outline describes a definition for readers that lack its code. Its JSON is stored.
type Outline struct {
	Saga     string   `json:"saga"`
	Version  int      `json:"version"`
	Kind     string   `json:"kind"` // as [Machine.Kind]
	StartsOn []string `json:"starts_on"`
	// Steps are in the order of the definition. A flow has no order, and lists its calls, timers and events.
	Steps []OutlineStep `json:"steps"`
}

// OutlineStep describes a step in words.
type OutlineStep struct {
	Name     string   `json:"name"`
	Do       string   `json:"do,omitempty"`
	Undo     string   `json:"undo,omitempty"`
	Parallel bool     `json:"parallel,omitempty"` // it starts together with the previous step
	Depth    int      `json:"depth,omitempty"`    // the number of children around it; it follows the innermost
	Pivot    bool     `json:"pivot,omitempty"`
	Notes    []string `json:"notes,omitempty"`
}
