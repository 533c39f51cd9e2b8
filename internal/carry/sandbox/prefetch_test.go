package sandbox

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/filchsched/filch/internal/carry/homeclient"
	"github.com/filchsched/filch/internal/carry/homeconn"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/view/tree"
)

// TestAReaderWaitsForFewFiles: a command that reads a folder in any order hardly waits, and one that reads a file here and there has nothing fetched in vain.
func TestAReaderWaitsForFewFiles(t *testing.T) {
	const folders, each = 10, 100
	var files []view.Entry
	for d := range folders {
		for i := range each {
			files = append(files, view.Entry{Path: fmt.Sprintf("d%d/%02d", d, i), Size: 1000})
		}
	}
	for _, x := range []struct {
		name         string
		open         []int
		most, inVain int
	}{
		{"in order", order(len(files)), 10, 0},
		{"in any order", rand.New(rand.NewPCG(1, 2)).Perm(len(files)), 200, 0},
		{"one of each folder", []int{950, 850, 750, 650, 550, 450, 350, 250, 150, 50}, 10, 0},
		{"the first half", order(len(files) / 2), 10, 512},
	} {
		b := &pooledSandbox{filesByPath: make(map[string]view.Entry), inputs: inputSpace{space: new(diskSpace)}, client: &homeclient.Client{Conn: new(homeconn.Conn)}}
		for _, e := range files {
			b.filesByPath[e.Path] = e
		}
		a := newPrefetcher(b, b.client, files, nil)
		opened := make(map[string]bool)
		waited, fetched := 0, 0
		for _, i := range x.open {
			e := files[i]
			opened[e.Path] = true
			if !b.inputs.isFetched(&e) {
				waited++
				a.noteMiss(e.Path)
				b.inputs.noteFetched(&e)
			}
			for len(a.queue) > 0 {
				batch, came := a.nextBatch()
				came()
				for _, e := range batch {
					b.inputs.noteFetched(&e)
					fetched++
				}
			}
		}
		if vain := fetched + waited - len(opened); waited > x.most || vain > x.inVain {
			t.Errorf("%s: waited for %d of %d files, %d were fetched in vain", x.name, waited, len(opened), vain)
		}
	}
}

func order(n int) (all []int) {
	for i := range n {
		all = append(all, i)
	}
	return all
}

// A countingTarget counts the entries that a prefetcher receives.
type countingTarget struct {
	*machineClient
	numEntries int
}

func (c *countingTarget) takeNewFiles() []view.Entry {
	added := c.machineClient.takeNewFiles()
	c.numEntries += len(added)
	return added
}

// TestAWalkThroughATreeSortsEachFileOnce misses a file in each of many directories, right after it has been listed.
func TestAWalkThroughATreeSortsEachFileOnce(t *testing.T) {
	const numDirs = 200
	target := &countingTarget{machineClient: newMachineClient(nil, "")}
	a := &prefetcher{target: target}
	list := func(dir string, names ...string) {
		var f cachedListing
		for _, name := range names {
			f.Entries = append(f.Entries, tree.Entry{Name: name, Mode: tree.TypeFile})
		}
		target.setListingLocked(dir, f)
		if _, ok := a.findOrRefresh(dir + "/" + names[len(names)-1]); !ok {
			t.Fatalf("the last file of %s is unknown", dir)
		}
		a.findOrRefresh("/usr/lib/unlisted")
	}
	list("/p", "0.txt", "z.txt")
	for i := range numDirs {
		list(fmt.Sprint("/p/", i), "a", "b")
	}
	list("/p", "0.txt", "z.txt", "zz.txt")
	const numFiles = 2*numDirs + 3
	if len(a.files) != numFiles || !slices.IsSortedFunc(a.files, comparePaths) || target.numEntries != numFiles+2 {
		t.Errorf("%d entries were passed for a list of %d, want %d files in order", target.numEntries, len(a.files), numFiles)
	}
}
