package render

import (
	"encoding/json"
	"io"
	"strings"
	"testing"
	"time"
)

// TestWriteJSONWritesWhatMarshalIndentDoes and returns a write error as it is.
func TestWriteJSONWritesWhatMarshalIndentDoes(t *testing.T) {
	value := map[string]any{
		"text": "<a & \xff>", "nil": []int(nil), "empty": []int{}, "object": struct{}{}, "time": time.Second,
		"raw": json.RawMessage(`{"b":[1,{}]}`), "long": make([]int, 10_000),
	}
	want, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	var got strings.Builder
	if err := WriteJSON(&got, value); err != nil || got.String() != string(want)+"\n" {
		t.Errorf("got %.100q and the error %v, want %.100q", got.String(), err, want)
	}
	reader, closed := io.Pipe()
	reader.Close()
	if err := WriteJSON(closed, value); err != io.ErrClosedPipe {
		t.Errorf("a closed pipe gives %v", err)
	}
}
