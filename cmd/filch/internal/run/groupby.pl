# This program partitions lines by a key; see groupby.go. Its arguments are the mode, the key, the column separator,
# whether there is a header line, whether to repeat it in each file, and the group separator or the output files.
use strict;
use warnings;
no warnings "numeric";
my ($how, $key, $between, $header, $repeats, @to) = @ARGV;
my ($column, $first, @names) = (0, undef);
if ($key =~ s/^\s*(\d+)(?:\s+|$)//) {
	$column = $1;
	$first = <STDIN> if $header && $how eq "group";
} elsif ($header) {
	$first = <STDIN>;
	(my $line = $first // "") =~ s/^\xEF\xBB\xBF//; # a byte-order mark
	@names = map { s/^\s+|\s+$//gr } split /$between/, $line;
	my @found = sort { length $names[$b] <=> length $names[$a] } grep { $key =~ /^\s*\Q$names[$_]\E(?:\s|$)/ } 0 .. $#names;
	if (@found) {
		$column = $found[0] + 1;
		$key =~ s/^\s*\Q$names[$found[0]]\E\s*//;
	}
}
if ($key =~ /^\s*([a-z_]\w*)\s*$/i && $1 !~ /^chom?p$/) { # an unknown column name, or a function with no effect
	die "filch: $1: no column has this name: " . ($header ? "the columns are @names\n" : "use --header : to take the column names from the first line\n");
}
my $change = eval "no strict; no warnings; sub { $key\n }" or die "filch: $key: $@";
sub key {
	my $line = shift;
	$line =~ s/\r?\n?\z//;
	my @columns = $column ? split /$between/, $line, -1 : $line;
	local $_ = $columns[$column ? $column - 1 : 0] // "";
	$_ .= "\n" if $how eq "shard" && @columns <= ($column || 1); # hash the same text as GNU parallel does
	$change->();
	return $_ // "";
}
if ($how eq "group") {
	print $first if defined $first;
	my $last;
	while (my $line = <STDIN>) {
		my $now = key($line);
		print $to[0] if defined $last && $last ne $now;
		$last = $now;
		print $line or exit; # the reader has closed the pipe
	}
	exit;
}
require B if $how eq "shard";
my @out = map { open my $f, ">", $_ or die "filch: $_: $!\n"; $f } @to;
if (defined $first && $repeats) { print $_ $first for @out }
while (my $line = <STDIN>) {
	my $now = key($line);
	$now = $how eq "shard" ? hex B::hash($now) : int($now) - 1;
	my $f = $out[$now % @out];
	print $f $line or die "filch: $!\n";
}
for (@out) { close $_ or die "filch: $!\n" }
