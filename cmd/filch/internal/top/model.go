package top

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/node/control"
)

// topModel is the state of "filch top" on a terminal.
type topModel struct {
	ctx           context.Context // of requests
	client        *control.Client
	view          topView
	width, height int // 0: the terminal has not reported its size

	place    topPlace
	back     []topPlace         // where Esc leads, the nearest last
	sortings map[string]sorting // by the name of the panel
	typing   bool               // keys go to the place's filter
	asks     *topAction         // that waits for a y
	said     string             // the result of the last action
}

// topTick is the time, once a second, so that ages grow while the node does not answer.
type topTick time.Time

func nextTick() tea.Cmd {
	return tea.Tick(time.Second, func(now time.Time) tea.Msg { return topTick(now) })
}

// Init starts the clock.
func (m topModel) Init() tea.Cmd { return nextTick() }

// Update takes keys, sizes, the time and answers.
func (m topModel) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	var next tea.Cmd
	switch msg := msg.(type) {
	case tea.KeyPressMsg:
		next = m.press(msg.String())
	case tea.WindowSizeMsg:
		m.width, m.height = msg.Width, msg.Height
	case topTick:
		m.view.now = time.Time(msg)
		next = tea.Batch(nextTick(), m.refresh())
	case topDone:
		m.said = string(msg)
	case topNews:
		msg(&m.view)
	case topDetail:
		m.place.take(msg)
		for i := range m.back {
			m.back[i].take(msg)
		}
	}
	return m, next
}

func (m *topModel) press(key string) tea.Cmd {
	m.said = ""
	switch {
	case key == "ctrl+c":
		return tea.Quit
	case m.asks != nil:
		return m.answer(key)
	case m.typing:
		m.typeFilter(key)
		return nil
	}
	panels := m.panels()
	switch key {
	case "q":
		return tea.Quit
	case "esc", "left", "h", "backspace":
		m.leave()
	case "enter", "right", "l":
		if _, row := m.chosen(panels); row != nil && row.opens != nil {
			m.back, m.place = append(m.back, m.place), *row.opens
		}
	case "/":
		m.typing = m.place.kind != placeOutput
	case "s", "r":
		m.sort(panels, key == "r")
	case "tab":
		m.nextPanel(panels)
	case "f", "n":
		m.place.turn(key)
	default:
		if _, row := m.chosen(panels); !m.move(panels, key) && row != nil {
			m.asks, m.said = m.action(row, key)
		}
	}
	return m.refresh()
}

// leave drops the filter, or else returns to the place before, or else drops the choice.
func (m *topModel) leave() {
	switch last := len(m.back) - 1; {
	case m.place.filter != "":
		m.place.filter = ""
	case last >= 0:
		m.place, m.back = m.back[last], m.back[:last]
	default:
		m.place.chosen = ""
	}
}

// maxFilter bounds a filter, in bytes.
const maxFilter = 200

func (m *topModel) typeFilter(key string) {
	letters := []rune(m.place.filter)
	switch {
	case key == "esc":
		m.typing, m.place.filter = false, ""
	case key == "enter":
		m.typing = false
	case key == "backspace":
		m.place.filter = string(letters[:max(0, len(letters)-1)])
	case len(m.place.filter) >= maxFilter:
	case key == "space":
		m.place.filter += " "
	case len([]rune(key)) == 1:
		m.place.filter += render.Sanitize(key)
	}
}

// panels returns the tables of the place, filtered and sorted.
func (m *topModel) panels() []panel {
	width, _ := m.size()
	panels := m.view.panelsOf(&m.place, width)
	for i := range panels {
		panels[i].arrange(m.place.filter, m.sortings[panels[i].name()])
	}
	return panels
}

// chosen returns the chosen row and the index of its panel; nil: no row is chosen, or it is gone.
func (m *topModel) chosen(panels []panel) (int, *topRow) {
	for i, p := range panels {
		if k := slices.IndexFunc(p.rows, func(r topRow) bool { return r.id == m.place.chosen }); k >= 0 {
			return i, &p.rows[k]
		}
	}
	return -1, nil
}

// move chooses another row, or scrolls an output. It reports whether the key is for that.
func (m *topModel) move(panels []panel, key string) bool {
	const all = 1 << 30
	width, height := m.size()
	step := map[string]int{
		"down": 1, "j": 1, "up": -1, "k": -1, "pgdown": height / 2, "space": height / 2, "pgup": -height / 2, "end": all, "G": all, "home": -all, "g": -all,
	}[key]
	var ids []string
	for _, p := range panels {
		for _, r := range p.rows {
			ids = append(ids, r.id)
		}
	}
	switch {
	case step == 0:
		return false
	case m.place.kind == placeOutput:
		room := height - len(m.heading()) - 1
		m.place.scrolled = max(0, min(m.place.scrolled-step, len(m.place.outputLines(width))-room))
	case len(ids) > 0:
		m.place.chosen = ids[max(0, min(slices.Index(ids, m.place.chosen)+step, len(ids)-1))]
	}
	return true
}

func (m *topModel) nextPanel(panels []panel) {
	at, _ := m.chosen(panels)
	for step := 1; step <= len(panels); step++ {
		if p := panels[(at+step)%len(panels)]; len(p.rows) > 0 {
			m.place.chosen = p.rows[0].id
			return
		}
	}
}

// sort orders the panel of the chosen row by its next column, and after the last one as at first; or it reverses the order.
func (m *topModel) sort(panels []panel, reverse bool) {
	at, row := m.chosen(panels)
	if row == nil {
		m.said = "select a row first, with the arrow keys or Tab"
		return
	}
	p := &panels[at]
	s := m.sortings[p.name()]
	if reverse {
		s.reversed = !s.reversed
	} else {
		width, _ := m.size()
		_, widths := p.widths(width, sorting{})
		from := slices.IndexFunc(p.columns, func(c render.Column) bool { return c.Head == s.by }) + 1
		s = sorting{}
		if k := slices.IndexFunc(widths[from:], func(w int) bool { return w > 0 }); k >= 0 {
			s.by = p.columns[from+k].Head
		}
	}
	if m.sortings == nil {
		m.sortings = make(map[string]sorting)
	}
	m.sortings[p.name()] = s
}

func (m *topModel) size() (width, height int) { return cmp.Or(m.width, 80), cmp.Or(m.height, 24) }

// heading returns the lines above the tables.
func (m *topModel) heading() []string {
	width, _ := m.size()
	return append(m.view.headline(), m.place.heading(width)...)
}

// footer returns the lines below the tables.
func (m *topModel) footer(panels []panel) []string {
	width, _ := m.size()
	switch {
	case m.asks != nil:
		return m.asks.lines(width)
	case m.typing:
		return []string{"/" + m.place.filter + render.Inverted.Apply(" ")}
	case m.said != "":
		return []string{render.Sanitize(m.said)}
	}
	_, row := m.chosen(panels)
	var keys []string
	offer := func(when bool, key, does string) {
		if when {
			keys = append(keys, render.Cyan.Apply(key)+" "+does)
		}
	}
	offer(true, "q", "quit")
	offer(m.place.filter != "", "Esc", fmt.Sprintf("clear /%s", render.ShortenMiddle(m.place.filter, render.PreferredNameWidth)))
	offer(m.place.filter == "" && len(m.back) > 0, "Esc", "back")
	offer(m.place.kind == placeOutput, "↑↓", "scroll")
	offer(m.place.kind != placeOutput && row == nil, "↑↓", "choose")
	if row != nil && row.opens != nil {
		offer(true, "Enter", string(row.opens.kind))
	}
	offer(m.place.kind == placeTasks, "f", "state")
	offer(m.place.kind == placeTasks && (m.place.detail.job.Next > 0 || m.place.from > 0), "n", "next page")
	offer(row != nil && row.job != nil && row.job.Ended == nil, "x", "cancel")
	offer(row != nil && row.job != nil && row.job.Failed > 0, "R", "retry")
	offer(row != nil && row.node != nil, "c", "cordon")
	offer(row != nil && row.node != nil, "d", "drain")
	offer(row != nil, "s", "sort")
	offer(row != nil, "r", "reverse")
	offer(len(panels) > 1, "Tab", "table")
	offer(m.place.kind != placeOutput, "/", "find")
	return []string{strings.Join(keys, "  ")}
}

// lines draws the screen.
func (m *topModel) lines() []string {
	width, height := m.size()
	panels := m.panels()
	lines, footer := m.heading(), m.footer(panels)
	room := max(0, height-len(lines)-1) // a question covers a line, so that no row moves
	if m.place.kind == placeOutput {
		all := m.place.outputLines(width)
		end := max(min(room, len(all)), len(all)-m.place.scrolled)
		lines = append(lines, all[max(0, end-room):end]...)
	} else {
		lines = append(lines, drawPanels(panels, width, room, m.place.chosen, m.sortings)...)
	}
	above := max(0, height-len(footer))
	lines = append(append(lines, make([]string, above)...)[:above], footer...)
	for i, line := range lines {
		if ansi.StringWidth(line) > width {
			lines[i] = render.CutLine(line, width)
		}
	}
	return lines
}

// View draws the screen.
func (m topModel) View() tea.View {
	v := tea.NewView(strings.Join(m.lines(), "\n"))
	v.AltScreen = true
	return v
}
