package speed

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// A Sample is the run time of one task.
type Sample struct {
	Node    string
	Index   uint64 // the task's index in its job
	Ran     time.Duration
	Bytes   int64 // the size of the task's input; the same for all tasks if it is unknown
	Stopped bool  // the task did not finish, so it would have taken longer than Ran
}

// A Job collects the run times of one job's tasks, and estimates the speeds of the nodes that ran them. The zero value
// is ready to use.
type Job struct {
	nodes   []*jobNode
	byName  map[string]*jobNode
	changed bool // a sample has arrived since the last Update

	reference *jobNode // the node with which the others are compared; nil before the first Update
	logWork   float64  // the logarithm of a task's mean run time in seconds on a core of speed 1
	scatter   float64  // the standard deviation of the logarithm of the tasks' sizes
	shift     float64  // what was added to each Estimate.Log to keep it below the ceiling
	highest   float64  // the highest Estimate.Log of any node

	// If followsSizes is set, logWorkPerByte and scatterPerByte are like logWork and scatter for one byte of input.
	followsSizes                   bool
	logWorkPerByte, scatterPerByte float64
}

// A jobNode is a node that has run tasks of a job.
type jobNode struct {
	name        string
	samples     []logSample // the latest samples, oldest first
	count       uint64      // the number of all samples, including those that were dropped
	hasFinished bool        // some sample is of a task that was not stopped
	prior       Estimate    // the estimate before the job
	finished    Estimate    // the estimate from the tasks that have finished
	current     Estimate    // the estimate that also counts running tasks that are late
}

type logSample struct {
	index    uint64
	log      float64 // the logarithm of the run time in seconds
	logBytes float64 // the logarithm of Sample.Bytes
}

const (
	// MaxNodes is the number of nodes that a Job tracks. Further nodes keep the estimates that they had before the job.
	MaxNodes = 64
	// keptSamples is the number of samples that are kept for each node. The reference node's samples must reach back to
	// the neighbours of a slow node's latest tasks.
	keptSamples = 256
	// comparedSamples is the number of a node's latest samples that determine its speed, and neighbours the number of
	// the reference node's samples with which each is compared.
	comparedSamples, neighbours = 16, 4
	// workSamples is the number of the reference node's latest samples that determine the size of the tasks.
	workSamples = 32
	// priorScatter is the variance of the logarithm of the tasks' sizes that is assumed in addition to the samples,
	// because a few equal tasks do not prove that all are equal. unknownScatter applies if no node has two samples.
	priorScatter, unknownScatter = 0.12, 1.0
	// A sample belongs to an earlier state of its node if it differs from the later samples by changeErrors standard
	// deviations, and by at least minChange, which is the logarithm of 1.35.
	changeErrors, minChange = 3.5, 0.3
	// lateFactor is the logarithm of how much longer than expected a task must have run to count as late, about 1.2.
	lateFactor = 0.18
)

func toLog(s Sample) logSample {
	return logSample{s.Index, math.Log(max(s.Ran, time.Microsecond).Seconds()), math.Log(float64(max(s.Bytes, 1)))}
}

// Track makes the job estimate a node's speed, starting from the result of prior. It reports false if the job already
// tracks too many nodes.
func (j *Job) Track(node string, prior func() Estimate) bool {
	if j.byName[node] != nil {
		return true
	}
	if len(j.nodes) == MaxNodes {
		return false
	}
	if j.byName == nil {
		j.byName = make(map[string]*jobNode)
	}
	e := prior()
	j.byName[node] = &jobNode{name: node, prior: e, finished: e, current: e}
	j.nodes = append(j.nodes, j.byName[node])
	return true
}

// Add records a task that has finished on a tracked node. The estimates change at the next Update.
func (j *Job) Add(s Sample) {
	n := j.byName[s.Node]
	if len(n.samples) == 2*keptSamples {
		n.samples = slices.Delete(n.samples, 0, keptSamples)
	}
	n.samples = append(n.samples, toLog(s))
	n.count++
	n.hasFinished = n.hasFinished || !s.Stopped
	j.changed = true
}

// Update recomputes the estimates. running lists tasks on tracked nodes that have not finished, with the time for which
// they have run. No estimate exceeds ceiling, the highest Estimate.Log that any node has announced: if a node seems to be
// faster than that, then the others have become slower.
func (j *Job) Update(running []Sample, ceiling float64) {
	j.changed = false
	ref := j.pickReference()
	if j.reference = ref; ref == nil {
		return
	}
	base := slices.Clone(ref.samples)
	slices.SortFunc(base, func(a, b logSample) int { return cmp.Compare(a.index, b.index) })
	c := comparison{base: base, caution: 1 + math.Log(float64(max(1, len(j.nodes)-1)))/2}
	c.measureScatter()
	j.logWork, j.scatter = c.recentWork()
	scaled, followsSizes := c.perByte(j.nodes, ref)
	j.followsSizes = followsSizes
	if followsSizes {
		c = scaled
		j.logWorkPerByte, j.scatterPerByte = c.recentWork()
	}

	ref.finished, ref.current = ref.prior, ref.prior
	j.highest = ref.prior.Log
	for _, n := range j.nodes {
		if n != ref {
			c.estimate(n, ref, running)
			j.highest = max(j.highest, n.finished.Log)
		}
	}
	excess := max(0, j.highest-ceiling)
	j.highest -= excess
	j.shift = -excess
	for _, n := range j.nodes {
		n.finished.Log -= excess
		n.current.Log -= excess
	}
	j.logWork += ref.current.Log
	j.logWorkPerByte += ref.current.Log
}

// recentWork returns the logarithm of the mean time of the reference node's latest tasks, and the scatter of the tasks.
func (c *comparison) recentWork() (logMean, scatter float64) {
	var logs []float64
	for _, s := range c.base[max(0, len(c.base)-workSamples):] {
		logs = append(logs, c.value(s))
	}
	logs = latestRegime(logs, c.tolerance())
	sum := 0.0
	for _, x := range logs {
		sum += math.Exp(x)
	}
	return math.Log(sum / float64(len(logs))), math.Sqrt(c.squares / max(c.freedom, 1))
}

// pickReference returns the node that has finished most of the job's recent tasks, or nil if none has finished.
func (j *Job) pickReference() (best *jobNode) {
	newest := uint64(0)
	for _, n := range j.nodes {
		if len(n.samples) > 0 {
			newest = max(newest, n.samples[len(n.samples)-1].index)
		}
	}
	// The window covers a few samples of every node. A sample may stand for a batch of many tasks.
	total := uint64(0)
	for _, n := range j.nodes {
		total += n.count
	}
	window := uint64(workSamples*len(j.nodes)) * max(1, newest/max(total, 1))
	most := -1
	for _, n := range j.nodes {
		recent := 0
		for k := len(n.samples) - 1; k >= 0 && n.samples[k].index+window >= newest; k-- {
			recent++
		}
		if n.hasFinished && recent > most {
			best, most = n, recent
		}
	}
	return best
}

// A comparison compares the tasks of other nodes with those of the reference node.
type comparison struct {
	base []logSample // the reference node's samples, sorted by index
	// squares and freedom are the sum of squares and the degrees of freedom from which the scatter follows.
	squares, freedom float64
	// caution is the factor by which variances are raised, because some among many nodes seem unusual by chance.
	caution float64
	// isPerByte says that run times are divided by the sizes of the inputs (inputsizes.go).
	isPerByte bool
}

// measureScatter measures how much the sizes of tasks differ. It uses the differences between neighbours, which a trend
// hardly affects (von Neumann, 1941).
func (c *comparison) measureScatter() {
	for k := max(1, len(c.base)-2*workSamples); k < len(c.base); k++ {
		step := c.value(c.base[k]) - c.value(c.base[k-1])
		c.squares += step * step / 2
		c.freedom++
	}
}

// variance returns a cautious estimate of the variance of the tasks' sizes. Like Student's t, it is higher for few
// samples.
func (c *comparison) variance() float64 {
	if c.freedom == 0 {
		return unknownScatter
	}
	return (priorScatter + c.squares) / c.freedom
}

// tolerance returns the largest difference between two samples that chance explains.
func (c *comparison) tolerance() float64 {
	return max(minChange, changeErrors*math.Sqrt(2*c.variance()))
}

// excess returns the logarithm of how much longer a task took than its neighbours took on the reference node.
func (c *comparison) excess(s logSample) float64 {
	at, _ := slices.BinarySearchFunc(c.base, s.index, func(b logSample, index uint64) int { return cmp.Compare(b.index, index) })
	from := max(0, min(at-neighbours/2, len(c.base)-neighbours))
	near := c.base[from:min(from+neighbours, len(c.base))]
	sum := 0.0
	for _, b := range near {
		sum += c.value(b)
	}
	return c.value(s) - sum/float64(len(near))
}

// estimate sets the estimates of a node other than the reference node.
func (c *comparison) estimate(n, ref *jobNode, running []Sample) {
	var excesses []float64
	for _, s := range n.samples[max(0, len(n.samples)-comparedSamples):] {
		excesses = append(excesses, c.excess(s))
	}
	n.finished = n.prior
	if len(excesses) > 0 {
		n.finished = n.prior.Refine(ref.prior, c.timing(excesses))
	}
	if n.finished.Measured && n.finished.Variance < ref.finished.Variance { // a comparison measures both nodes
		ref.finished.Variance, ref.finished.Measured = n.finished.Variance, true
		ref.current = ref.finished
	}

	finished := len(excesses)
	for _, s := range running {
		if s.Node != n.name {
			continue
		}
		if excess := c.excess(toLog(s)); excess > ref.prior.Log-n.finished.Log+lateFactor {
			excesses = append(excesses, excess)
		}
	}
	n.current = n.finished
	if finished > 1 {
		// A few slow tasks are not remembered, but the node may just have been throttled, and this job must not risk that.
		// The tasks may have begun at full speed, so the node may be slower still.
		if slow := c.slowTail(excesses, finished, ref.prior.Log-n.finished.Log); len(slow) > 0 {
			n.current.Log = ref.prior.Log - slices.Max(slow) - minChange
		}
	}
	if len(excesses) > finished {
		if late := n.prior.Refine(ref.prior, c.timing(excesses)); late.Log < n.current.Log {
			n.current = late
		}
	}
}

// slowTail returns the excesses of a node's latest tasks if chance cannot explain how far they are above the usual
// excess, and otherwise nil. Only the first finished excesses belong to tasks that have finished. A node that is
// throttled delays all its running tasks at once, and together they show a change that no single one of them does.
func (c *comparison) slowTail(excesses []float64, finished int, usual float64) []float64 {
	from := finished
	for from > 1 && excesses[from-1] > usual+lateFactor {
		from--
	}
	tail, mean := excesses[from:], 0.0
	for _, x := range tail {
		mean += x / float64(len(tail))
	}
	if from == finished || mean-usual <= max(minChange, c.tolerance()/math.Sqrt(float64(len(tail)))) {
		return nil
	}
	return tail
}

// timing summarises the results of excess for a node's latest tasks, which are listed oldest first.
func (c *comparison) timing(excesses []float64) Timing {
	excesses = latestRegime(excesses, c.tolerance())
	count, mean, squares := float64(len(excesses)), 0.0, 0.0
	for _, x := range excesses {
		mean += x / count
	}
	for _, x := range excesses {
		squares += (x - mean) * (x - mean)
	}
	pooled := comparison{squares: c.squares + squares, freedom: c.freedom + count - 1}
	variance := max(pooled.variance(), squares/max(count-1, 1))
	references := min(float64(len(c.base)), neighbours*count)
	return Timing{Log: mean, Variance: c.caution * (variance/count + variance/references), Single: count == 1}
}

// latestRegime returns the last values that agree with each other within the tolerance. A change shows in two values in a
// row, so one odd value at the end is dropped.
func latestRegime(values []float64, tolerance float64) []float64 {
	if n := len(values); n > 2 && math.Abs(values[n-1]-values[n-2]) > tolerance {
		values = values[:n-1]
	}
	from, sum := len(values), 0.0
	for ; from > 0; from-- {
		count := float64(len(values) - from)
		if count >= 2 && math.Abs(values[from-1]-sum/count) > tolerance {
			break
		}
		sum += values[from-1]
	}
	return values[from:]
}

// Changed reports whether a sample has arrived since the last Update.
func (j *Job) Changed() bool { return j.changed }

// Nodes returns the number of tracked nodes.
func (j *Job) Nodes() int { return len(j.nodes) }

// Estimate returns the speed of a node as of the last Update. ok is false if the job does not track the node.
func (j *Job) Estimate(node string) (e Estimate, ok bool) {
	if n := j.byName[node]; n != nil {
		return n.current, true
	}
	return e, false
}

// Prior is like Estimate, but returns the speed that the node was expected to have before the job.
func (j *Job) Prior(node string) (e Estimate, ok bool) {
	if n := j.byName[node]; n != nil {
		e = n.prior
		e.Log += j.shift
	}
	return e, j.byName[node] != nil
}

// HasFinished reports whether a task of the job has finished on a node.
func (j *Job) HasFinished(node string) bool {
	n := j.byName[node]
	return n != nil && n.hasFinished
}

// Work returns how many seconds a task takes on a core of speed 1, and the standard deviation of the logarithm of that
// time. ok is false if no task had finished by the last Update.
func (j *Job) Work() (seconds, scatter float64, ok bool) {
	return math.Exp(j.logWork), j.scatter, j.reference != nil
}

// Highest returns the highest Estimate.Log of any tracked node as of the last Update.
func (j *Job) Highest() float64 {
	if j.reference == nil {
		return -maxLog
	}
	return j.highest
}
