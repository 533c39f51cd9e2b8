# A program of twelve files, each of which includes a few of the system's headers. It prints 78.
NUMBERS = 1 2 3 4 5 6 7 8 9 10 11 12

sum: main.o $(NUMBERS:%=part%.o)
	$(CC) -o $@ $^

part%.c:
	printf '#include <stdio.h>\n#include <stdlib.h>\nextern int sum;\n__attribute__((constructor)) static void add(void) { sum += atoi("$*"); }\n' >$@

main.c:
	printf '#include <stdio.h>\nint sum;\nint main(void) { printf("%%d\\n", sum); }\n' >$@

.SECONDARY:
