"""The program behind `scripts/test`.

    __main__    the command line
    steps       every step, its tier and what it needs
    needs       what a step needs of the machine, and how that is installed
    runner      runs steps and sums them up
"""
